//! Offers a [`ViewKey`] to `prover.mjs` of the wallet page. Inputs and outputs are words of 32 bytes.

use warpline_confidential::{Holding, Party, Spending, ViewKey};

// The operation codes that `prover.mjs` passes to `run`.
const REGISTER: u32 = 0;
const AVAILABLE: u32 = 1;
const PENDING: u32 = 2;
const SENT_AMOUNT: u32 = 3;
const RECEIVED_AMOUNT: u32 = 4;
const PAY: u32 = 5;
const WITHDRAW: u32 = 6;
const REPLACE_KEY: u32 = 7;

// Each function touches only the `length` bytes at `start`.
#[link(wasm_import_module = "page")]
unsafe extern "C" {
    fn read(start: *mut u8, length: usize);
    fn random(start: *mut u8, length: usize);
    fn write(start: *const u8, length: usize);
}

fn fill_random(buffer: &mut [u8]) -> Result<(), getrandom::Error> {
    // SAFETY: the range is a slice that this function may change.
    unsafe { random(buffer.as_mut_ptr(), buffer.len()) };
    Ok(())
}

getrandom::register_custom_getrandom!(fill_random);

/// Reads `length` bytes, which start with the secret. Writes nothing if the operation fails.
#[unsafe(no_mangle)]
pub extern "C" fn run(operation: u32, length: usize, units: u64) {
    let mut input = vec![0; length];
    // SAFETY: the vector has this length.
    unsafe { read(input.as_mut_ptr(), length) };
    if let Some(output) = dispatch(operation, &input, units) {
        // SAFETY: the vector has this length.
        unsafe { write(output.as_ptr(), output.len()) };
    }
}

fn dispatch(operation: u32, input: &[u8], units: u64) -> Option<Vec<u8>> {
    let (secret, input) = input.split_first_chunk()?;
    let key = ViewKey::new(secret);
    let word = |units: u64| [&[0; 24][..], &units.to_be_bytes()].concat();
    let encode_spending = |it: Spending| [it.copy.as_flattened(), &it.proof].concat();
    let amount = |party| {
        let (encrypted, earlier) = input.split_at_checked(256)?;
        key.with_earlier(earlier).amount(encrypted, party).map(word)
    };
    match (operation, input.as_chunks().0) {
        (REGISTER, []) => Some(key.registration()),
        (AVAILABLE, _) => key.available(&Holding::read(input)?).map(word),
        (PENDING, _) => key.pending(&Holding::read(input)?).map(word),
        (SENT_AMOUNT, _) => amount(Party::Sender),
        (RECEIVED_AMOUNT, _) => amount(Party::Receiver),
        (PAY, [receiver, auditor, holding @ ..]) => key
            .pay(&Holding::read(holding.as_flattened())?, *receiver, *auditor, units)
            .map(encode_spending),
        (WITHDRAW, _) => key.withdraw(&Holding::read(input)?, units).map(encode_spending),
        (REPLACE_KEY, [r, s, auditor, holding @ ..]) => {
            let next = ViewKey::new([*r, *s].as_flattened().try_into().ok()?);
            let holding = Holding::read(holding.as_flattened())?;
            let (wrapped, proof) = key.hand_over(&holding, &next, *auditor)?;
            Some([&next.registration(), &wrapped[..], &proof].concat())
        }
        _ => None,
    }
}
