//! Payouts to any number of users.

use bitcoin::{Amount, OutPoint, TxOut};
use warpline_peg::{BuildError, Signers, Treasury};

use crate::members::{emergency_signers, peg, sat_per_vb, sign, wallet};

#[test]
fn each_user_is_paid_once_in_standard_transactions() {
    let (peg, rate, script) = (peg(2, 3), sat_per_vb(3), wallet(1));
    let treasury = Treasury::first(OutPoint::null(), Amount::from_int_btc(60));
    for (users, count) in [(0, 1), (2_300, 1), (2_400, 3), (100_000, 54)] {
        let payment =
            |at: u64| TxOut { value: Amount::from_sat(330 + at), script_pubkey: script.clone() };
        let payments: Vec<_> = (0..users).map(payment).collect();
        for (signers, keys) in
            [(Signers::Operators, [1, 3]), (Signers::Emergency, emergency_signers())]
        {
            let all = peg.payout(signers, &treasury, &payments, wallet(2), rate).unwrap();
            assert_eq!(all.len(), count);
            let outputs = all.iter().flat_map(|it| &it.transaction().output);
            assert!(outputs.filter(|it| it.script_pubkey == script).eq(&payments));
            for (at, unsigned) in all.iter().enumerate() {
                let signed = sign(unsigned.clone(), keys);
                let fee = unsigned.spent()[0].value - signed.output.iter().map(|it| it.value).sum();
                assert!(
                    signed.vsize() <= 100_000
                        && fee.to_sat().abs_diff(3 * signed.vsize() as u64) < 3
                );
                assert_eq!(
                    signed.input[0].sequence.is_height_locked(),
                    at == 0 && signers == Signers::Emergency
                );
                assert!(at == 0 || unsigned.spent()[0] == all[0].transaction().output[at - 1]);
            }
        }
        let poor = Treasury { value: payments.iter().map(|it| it.value).sum(), ..treasury };
        let refused = peg.payout(Signers::Operators, &poor, &payments, wallet(2), rate);
        assert!(matches!(refused, Err(BuildError::Funds { .. })));
    }
}

#[test]
fn another_list_cannot_spend_the_parts_of_a_payout() {
    let treasury = Treasury::first(OutPoint::null(), Amount::ONE_BTC);
    let split = |position: usize| {
        let mut payments =
            vec![TxOut { value: Amount::from_sat(500), script_pubkey: wallet(1) }; 3_000];
        payments[position].script_pubkey = wallet(3);
        peg(2, 3)
            .payout(Signers::Operators, &treasury, &payments, wallet(2), sat_per_vb(1))
            .unwrap()[0]
            .transaction()
            .compute_txid()
    };
    assert_ne!(split(0), split(2_999));
}
