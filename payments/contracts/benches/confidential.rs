//! A block of 200 confidential payments to one shop, and the time that the precompile's gas buys.
//!
//! `cargo bench -p warpline-contracts` takes a minute.

#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark may panic and print")]

#[path = "../tests/confidential/world.rs"]
mod world;

use std::{hint::black_box, time::Instant};

use alloy_primitives::{B256, keccak256};
use alloy_sol_types::SolCall as _;
use solana_zk_elgamal_proof_interface::proof_data::{
    BatchedGroupedCiphertext3HandlesValidityProofData, BatchedRangeProofU128Data,
    CiphertextCommitmentEqualityProofData,
};
use solana_zk_sdk::zk_elgamal_proof_program::VerifyZkProof;
use warpline_confidential::precompile::{gas, run};
use warpline_engine::{Engine, EngineConfig};
use warpline_primitives::Key;

use crate::world::{World, key};

const SHOP: u8 = 201;

type Statement = Box<dyn VerifyZkProof + Sync>;

fn seconds<T>(work: impl FnOnce() -> T) -> f64 {
    let start = Instant::now();
    black_box(work());
    start.elapsed().as_secs_f64()
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// The three statements of a transfer with their proofs, as the library takes them.
fn statements(input: &[u8]) -> [Statement; 3] {
    fn read<T: bytemuck::Pod + VerifyZkProof + Sync>(pieces: &[&[u8]]) -> Statement {
        Box::new(*bytemuck::from_bytes::<T>(&pieces.concat()))
    }
    let (keys, proof) = (&input[1..97], &input[225..]);
    [
        read::<BatchedGroupedCiphertext3HandlesValidityProofData>(&[
            keys,
            &proof[..256],
            &proof[320..512],
        ]),
        read::<CiphertextCommitmentEqualityProofData>(&[
            &keys[..32],
            &run(input).unwrap()[..64],
            &proof[256..288],
            &proof[512..704],
        ]),
        read::<BatchedRangeProofU128Data>(&[
            &proof[256..288],
            &proof[..32],
            &proof[128..160],
            &proof[288..320],
            &[0; 128],
            &[64, 16, 32, 16, 0, 0, 0, 0],
            &proof[704..],
        ]),
    ]
}

/// A valid input takes the longest path. The slowest of many shows what the variable-time arithmetic adds.
fn price(name: &str, inputs: &[Vec<u8>]) {
    let signature = Key::new(B256::repeat_byte(7)).sign_hash(keccak256(name)).as_bytes();
    let signed = [&keccak256(name)[..], &[0; 31], &signature[64..], &signature[..64]].concat();
    let ecrecover = || {
        median((0..5).map(|_| {
            seconds(|| revm::precompile::secp256k1::ec_recover_run(&signed, 3_000).unwrap())
        }))
    };
    let worst = inputs
        .iter()
        .map(|it| median((0..5).map(|_| seconds(|| run(it).unwrap()) / ecrecover())))
        .fold(0.0, f64::max);
    println!(
        "{name:9} costs {:6} gas; its slowest input takes the time of {:6.0} gas of ecrecover",
        gas(&inputs[0]),
        3_000.0 * worst
    );
}

fn main() {
    // `cargo test --benches` only checks that the program starts.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let mut world = World::new(1, SHOP);
    let payments = Vec::from_iter(
        (1..SHOP).map(|user| (user, world.payment(user, SHOP, 1_000 * u64::from(user)).unwrap())),
    );
    let block =
        world.block(payments.iter().map(|(user, it)| (*user, world.pool.into(), it.abi_encode())));
    let balance = |user| world.stored(user)[32..160].to_vec();
    let transfers = Vec::from_iter(payments.iter().map(|(user, it)| {
        [
            &[1][..],
            &[*user, SHOP, 0].map(|it| key(it).public()).concat(),
            &balance(*user),
            &it.proof,
        ]
        .concat()
    }));
    let proofs = Vec::from_iter(transfers.iter().flat_map(|it| statements(it)));
    let alone = Engine::new(world.engine.vm().clone(), EngineConfig::with_threads(1)).unwrap();
    let verify = |all: &[Statement]| all.iter().for_each(|it| it.verify_proof().unwrap());
    let in_halves = || {
        std::thread::scope(|scope| {
            for half in proofs.chunks(300) {
                scope.spawn(|| verify(half));
            }
        })
    };
    let rounds = [(); 21].map(|()| {
        let [one, two] =
            [&alone, &world.engine].map(|it| seconds(|| it.execute(&block, &world.state).unwrap()));
        [seconds(|| verify(&proofs)), one, two, seconds(in_halves)]
    });
    let ratio = |above: usize, below: usize| median(rounds.iter().map(|it| it[above] / it[below]));
    let output = world.engine.execute(&block, &world.state).unwrap();
    println!(
        "200 payments take {:.0} ms on two threads, and {} gas each",
        median(rounds.iter().map(|it| it[2] * 1e3)),
        output.gas_used / 200
    );
    println!("two threads are {:.2} times as fast as one: {:?}", ratio(1, 2), output.work);
    println!("one thread takes {:.2} times as long as the library's verification", ratio(1, 0));
    println!("the library alone is {:.2} times as fast on two threads", ratio(0, 3));
    let each = |input: &dyn Fn(u8) -> Vec<u8>| Vec::from_iter((1..SHOP).map(input));
    let five = 5_u64.to_be_bytes();
    price("register", &each(&|it| [&[0][..], &key(it).registration(), &[it; 32]].concat()));
    price("transfer", &transfers);
    price(
        "withdraw",
        &each(&|it| {
            [
                &[2][..],
                &key(it).public(),
                &balance(it),
                &five,
                &world.withdrawal(it, 5).unwrap().proof,
            ]
            .concat()
        }),
    );
    price("add", &each(&|it| [vec![3], balance(it), balance(it + 1)].concat()));
    price("deposit", &each(&|it| [&[4][..], &balance(it), &five].concat()));
    assert!(!world.execute(&block).contains(&false));
}
