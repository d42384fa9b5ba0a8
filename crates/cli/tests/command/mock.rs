//! A node for tests: a JSON-RPC server that can fail in different ways.

use std::{
    collections::BTreeMap,
    io::{BufReader, Read, Write},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use warpline_testkit::harness::{read_request, serve_tcp};

use crate::served::Served;

/// How the server treats a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A correct answer.
    None,
    /// This HTTP status and an HTML page.
    Status(u16),
    /// Half an answer, with the length of the whole.
    Truncated,
    /// Half an answer, with the length of that half.
    Cut,
    /// The server closes the connection without an answer.
    Hangup,
    /// No answer within the timeout.
    Silence,
    /// An answer with another id.
    WrongId,
    /// One error for the whole batch.
    NoBatch,
    /// The error "limit exceeded" for each call (EIP-1474).
    Overload,
    /// An answer longer than one mebibyte.
    Long,
}

type Faults = dyn FnMut(&[String]) -> Fault + Send;

/// A running server. It stops when the process ends.
pub(crate) struct Mock {
    pub(crate) url: String,
    served: Arc<Served>,
    /// The number of calls of each method, and the number of requests.
    calls: Arc<Mutex<(BTreeMap<String, usize>, usize)>>,
    faults: Arc<Mutex<Box<Faults>>>,
}

impl Mock {
    /// Starts a server without faults.
    pub(crate) fn start(served: Served) -> Self {
        Self::faulty(served, |_| Fault::None)
    }

    /// Starts a server that calls `faults` with the methods of each request.
    pub(crate) fn faulty(
        served: Served,
        faults: impl FnMut(&[String]) -> Fault + Send + 'static,
    ) -> Self {
        Self::listening(served, faults, None)
    }

    /// Starts a server without faults that uses TLS.
    #[cfg(feature = "tls")]
    pub(crate) fn secure(served: Served, tls: Arc<ServerConfig>) -> Self {
        Self::listening(served, |_| Fault::None, Some(tls))
    }

    fn listening(
        served: Served,
        faults: impl FnMut(&[String]) -> Fault + Send + 'static,
        tls: Option<Arc<ServerConfig>>,
    ) -> Self {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mut mock = Self {
            url: String::new(),
            served: Arc::new(served),
            calls: Arc::default(),
            faults: Arc::new(Mutex::new(Box::new(faults))),
        };
        let (served, calls, faults) =
            (mock.served.clone(), mock.calls.clone(), mock.faults.clone());
        let address = serve_tcp(move |stream| match tls.clone().map(ServerConnection::new) {
            None => serve(stream, &served, &calls, &faults),
            Some(tls) => serve(StreamOwned::new(tls.unwrap(), stream), &served, &calls, &faults),
        });
        mock.url = format!("{scheme}://{address}/secret-key");
        mock
    }

    /// The number of calls of `method`.
    pub(crate) fn calls(&self, method: &str) -> usize {
        self.calls.lock().unwrap().0.get(method).copied().unwrap_or_default()
    }

    /// The number of requests.
    pub(crate) fn requests(&self) -> usize {
        self.calls.lock().unwrap().1
    }
}

fn serve(
    stream: impl Read + Write,
    served: &Served,
    calls: &Mutex<(BTreeMap<String, usize>, usize)>,
    faults: &Mutex<Box<Faults>>,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let request: Value = serde_json::from_str(&read_request(&mut reader)?).unwrap();
    let questions: Vec<&Value> = match &request {
        Value::Array(questions) => questions.iter().collect(),
        question => vec![question],
    };
    let methods: Vec<String> =
        questions.iter().map(|question| question["method"].as_str().unwrap().to_owned()).collect();
    {
        let mut calls = calls.lock().unwrap();
        calls.1 += 1;
        for method in &methods {
            *calls.0.entry(method.clone()).or_default() += 1;
        }
    }
    let fault = (faults.lock().unwrap())(&methods);
    let mut answers: Vec<Value> =
        questions.iter().map(|question| answer(served, question)).collect();
    // A node may answer the calls of a batch in any order.
    answers.reverse();
    match fault {
        Fault::WrongId => answers[0]["id"] = json!(999_999),
        Fault::Hangup => return Ok(()),
        Fault::Overload => {
            for answer in &mut answers {
                let error = json!({"code": -32005, "message": "limit exceeded"});
                *answer = json!({"jsonrpc": "2.0", "id": answer["id"], "error": error});
            }
        }
        Fault::Silence => thread::sleep(Duration::from_secs(30)),
        _ => {}
    }
    let text = match request {
        Value::Array(_) if fault == Fault::NoBatch => {
            json!({"jsonrpc": "2.0", "id": null, "error": {"code": -32600, "message": "no batches"}})
                .to_string()
        }
        Value::Array(_) => json!(answers).to_string(),
        _ => answers.remove(0).to_string(),
    };
    let text = if fault == Fault::Long { " ".repeat(1 << 20) + &text } else { text };
    let status = if let Fault::Status(status) = fault { status } else { 200 };
    let text = if status == 200 { text } else { "<html>no</html>".to_owned() };
    let sent =
        if matches!(fault, Fault::Truncated | Fault::Cut) { text.len() / 2 } else { text.len() };
    let claimed = if fault == Fault::Cut { sent } else { text.len() };
    let mut stream = reader.into_inner();
    write!(
        stream,
        "HTTP/1.1 {status} It\r\nLocation: https://127.0.0.1:1/\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {claimed}\r\n\r\n"
    )?;
    stream.write_all(&text.as_bytes()[..sent])?;
    stream.flush()
}

fn answer(served: &Served, question: &Value) -> Value {
    let (id, method) = (&question["id"], question["method"].as_str().unwrap());
    let missing = (-32601, format!("the method {method} does not exist"));
    let answer = if served.lacks.contains(&method) {
        None
    } else {
        served.answer(method, &question["params"])
    };
    match answer.unwrap_or(Err(missing)) {
        Ok(result) => json!({"jsonrpc": "2.0", "id": id, "result": result}),
        Err((code, message)) => {
            json!({"jsonrpc": "2.0", "id": id, "error": {"code": code, "message": message}})
        }
    }
}
