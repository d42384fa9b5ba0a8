//! The requests that users send to operators, and their responses.

use alloy_primitives::B256;
use bitcoin::{Txid, key::Keypair};
use serde::{Deserialize, Serialize};
use warpline_peg::{HandoverProof, Peg};

use crate::{Description, Notice, Peers, Vote, Wait};

/// An operator's answer to a [`Notice`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepositAddress {
    /// The address that the operator watches. Compare it with your own result before you pay.
    pub address: String,
    /// The [`custody_id`](crate::Description::custody_id) of its description.
    pub custody: B256,
    /// Why the reported payment waits, if the operator can tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits: Option<Explanation>,
}

/// Why a deposit or a request waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// The name of the [`Wait`] in JSON, such as `fee` or `late`. After the wait, a request is `closed` and a
    /// deposit is `swept`.
    pub reason: String,
    /// The cause and the remedy, for the user.
    pub message: String,
    /// For a request: `open`, `accepted`, `paid`, `cancelled` or `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The bitcoin transaction that has paid a request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction: Option<Txid>,
    /// The amount of a paid request less its fee. The operator knows it until the receiver spends the output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received_sat: Option<u64>,
    /// The fee that a request needs now, if the reason is `fee`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needed_sat: Option<u64>,
}

impl Explanation {
    pub(crate) fn new(reason: &str, message: String) -> Self {
        let reason = reason.to_owned();
        Self {
            reason,
            message,
            state: None,
            transaction: None,
            received_sat: None,
            needed_sat: None,
        }
    }

    pub(crate) fn in_state(self, state: &str) -> Self {
        Self { state: Some(state.to_owned()), ..self }
    }
}

impl From<Wait> for Explanation {
    fn from(wait: Wait) -> Self {
        let needed_sat = if let Wait::Fee { needed_sat } = wait { Some(needed_sat) } else { None };
        let json = serde_json::json!(wait);
        Self {
            needed_sat,
            ..Self::new(json["reason"].as_str().unwrap_or("other"), wait.to_string())
        }
    }
}

impl Peers {
    /// Tells the operators about a peg-in, and returns their answers in the order of their URLs. An error is
    /// what to tell the user.
    pub fn deposit_address(&self, notice: &Notice) -> Vec<Result<DepositAddress, String>> {
        self.request_all(None, "/addresses", Some(serde_json::json!(notice).to_string()))
    }

    /// The operators of new deposit addresses. The handovers in each answer must have the signatures of their
    /// predecessors, back to those of `description`. An error is a message for the user.
    pub fn present_peg(&self, description: &Description) -> Vec<Result<Peg, String>> {
        let answers = self.request_all::<Vec<HandoverProof>>(None, "/handovers", None);
        let verify = |(answer, url): (Result<Vec<_>, String>, String)| {
            let peg = answer?
                .iter()
                .try_fold(description.peg(), |peg, it| peg.verify_handover(it, description.tag()));
            peg.ok_or_else(|| {
                format!("{url} names new operators, but those of your description have not agreed")
            })
        };
        answers.into_iter().zip(self.urls()).map(verify).collect()
    }

    /// Sends an administrator's vote for a new operator set. Only a server that runs with `key`
    /// takes it. An error is a message for the user.
    pub fn vote(&self, key: &Keypair, vote: &Vote) -> Vec<Result<(), String>> {
        self.request_all(Some(key), "/vote", Some(serde_json::json!(vote).to_string()))
    }

    /// Why a request for a withdrawal waits. The reason is `closed` if it is not open. An error is what to
    /// tell the user.
    pub fn request(&self, id: u64) -> Vec<Result<Explanation, String>> {
        self.request_all(None, &format!("/requests/{id}"), None)
    }
}
