//! The files of `analyze predict --save`.

use std::fs;

use warpline_analysis::predict::{Config, Predictor};
use warpline_testkit::sample;

use super::{SAMPLES, assert_refused, read_json, run};
use crate::json;

#[test]
fn a_model_opens_whole() {
    for name in SAMPLES {
        let old = fs::read_to_string(sample(name).path().join("model")).unwrap();
        assert!(old.contains("Entry") && old.contains("Nested"), "{name}");
        let mut new = Vec::new();
        Predictor::load(old.as_bytes(), Config::default()).unwrap().save(&mut new).unwrap();
        let (old, new) = (old.replace("further", "offset"), String::from_utf8(new).unwrap());
        assert_eq!(new.lines().nth(1), old.lines().nth(1), "{name}");
    }
}

#[test]
fn a_model_predicts_as_in_its_release() {
    for name in SAMPLES {
        let folder = sample(name);
        let line = "analyze predict later.capture --repeat 1 --load model --json -";
        let (old, new) = (read_json(&folder, "predict.json"), json(&run(&folder, line).success()));
        assert!(old["blocks"][0]["known_calls"].as_u64() > Some(0), "the model is in use");
        let counts = ["/hits", "/missed", "/vain", "/wrong", "/known_calls", "/patterns"];
        for (pointer, value) in super::scripts::leaves(&old) {
            if counts.iter().any(|count| pointer.ends_with(count)) {
                assert_eq!(
                    new.pointer(&pointer.replace("/vain", "/wrong")),
                    Some(value),
                    "{name}: {pointer}"
                );
            }
        }
    }
}

#[test]
fn a_newer_model_is_refused_and_unchanged() {
    let folder = sample(SAMPLES[0]);
    fs::write(folder.path().join("model"), r#"{"format":"warpline-predictor","version":2}"#)
        .unwrap();
    for options in ["--load model", "--save model"] {
        let line = format!("analyze predict later.capture {options}");
        assert_refused(&folder, &line, &["model", "version 2", "newer warpline"]);
    }
}
