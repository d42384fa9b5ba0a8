//! `erc7562Tracer`: the opcodes, slots and contracts that each call frame uses.
//!
//! A bundler (ERC-4337) applies the validation rules of ERC-7562 to this output. The rules here are those of Geth's
//! `eth/tracers/native/erc7562.go`. The frames are those of `callTracer`, and no step is stored.

use std::{collections::BTreeSet, mem};

use alloy_primitives::{Address, B256, Bytes, U8, U256};
use alloy_rpc_types_trace::geth::{
    CallFrame,
    erc7562::{CallFrameType, ContractSize, Erc7562Frame},
};
use revm::{
    Database as _,
    bytecode::opcode as op,
    context::{ContextTr, JournalTr as _},
    inspector::JournalExt,
    interpreter::{
        Interpreter,
        interpreter_types::{InputsTr as _, Jumps as _, LoopControl as _},
    },
};
use serde::Deserialize;

/// The memory of one slot, address or opcode in a frame, in bytes.
const ENTRY_BYTES: usize = 160;

/// The options. Geth's `stackTopItemsSize` does not change the output.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Config {
    ignored_opcodes: Option<Vec<U8>>,
    pub(super) with_log: Option<bool>,
}

/// Records the accesses of each frame.
#[derive(Debug)]
pub(super) struct Accesses {
    is_ignored: [bool; 256],
    /// In the order in which the frames begin.
    frames: Vec<Erc7562Frame>,
    /// The positions of the running frames.
    open: Vec<usize>,
    /// The last opcode, and the top two values of its stack.
    last: (u8, [U256; 2]),
    preimages: BTreeSet<Bytes>,
    /// The memory of all records.
    pub(super) bytes: usize,
}

impl Accesses {
    pub(super) fn new(config: &Config) -> Self {
        let mut is_ignored = [false; 256];
        match &config.ignored_opcodes {
            Some(opcodes) => opcodes.iter().for_each(|it| is_ignored[it.to::<usize>()] = true),
            None => (0..=u8::MAX).for_each(|it| is_ignored[usize::from(it)] = is_trivial(it)),
        }
        Self {
            is_ignored,
            frames: Vec::new(),
            open: Vec::new(),
            last: Default::default(),
            preimages: BTreeSet::new(),
            bytes: 0,
        }
    }

    pub(super) fn begin(&mut self) {
        self.open.push(self.frames.len());
        self.frames.push(Erc7562Frame::default());
        self.bytes += 2 * size_of::<Erc7562Frame>();
    }

    pub(super) fn end(&mut self) {
        self.open.pop();
    }

    pub(super) fn step(
        &mut self,
        interpreter: &Interpreter,
        context: &mut impl ContextTr<Journal: JournalExt>,
    ) {
        let Some(frame) = self.open.last().map(|at| &mut self.frames[*at]) else { return };
        let entries_before = entries(frame);
        let opcode = interpreter.bytecode.opcode();
        let stack = [0, 1].map(|depth| interpreter.stack.peek(depth).unwrap_or_default());
        let (last, [last_top, _]) = mem::replace(&mut self.last, (opcode, stack));
        if !matches!(opcode, op::RETURN | op::REVERT) {
            // OP-051 allows the test whether an account has code.
            if reads_code(last) && (last, opcode) != (op::EXTCODESIZE, op::ISZERO) {
                frame
                    .ext_code_access_info
                    .push(format!("{:#x}", Address::from_word(last_top.into())));
            }
            // OP-012 allows GAS as the argument of a call.
            if last == op::GAS && !is_call(opcode) {
                *frame.used_opcodes.entry(op::GAS).or_default() += 1;
            }
        }
        if opcode != op::GAS && !self.is_ignored[usize::from(opcode)] {
            *frame.used_opcodes.entry(opcode).or_default() += 1;
        }
        // OP-041 forbids accounts without code. The database reports a failed read after the transaction.
        if reads_code(opcode) || is_call(opcode) {
            let address = Address::from_word(stack[usize::from(is_call(opcode))].into());
            let size = || ContractSize {
                contract_size: code_size(context, address).unwrap_or(0) as u64,
                opcode,
            };
            frame.contract_size.entry(address).or_insert_with(size);
        }
        let slots = &mut frame.accessed_slots;
        let slot = B256::from(stack[0]);
        match opcode {
            op::SLOAD if !slots.writes.contains_key(&slot) => {
                let address = interpreter.input.target_address();
                let value = || Vec::from_iter(value_of(context, address, stack[0]).map(B256::from));
                slots.reads.entry(slot).or_insert_with(value);
            }
            op::SSTORE => *slots.writes.entry(slot).or_default() += 1,
            op::TLOAD => *slots.transient_reads.entry(slot).or_default() += 1,
            op::TSTORE => *slots.transient_writes.entry(slot).or_default() += 1,
            _ => {}
        }
        self.bytes += ENTRY_BYTES * (entries(frame) - entries_before);
    }

    /// Copies a preimage, after the step has paid for it and has expanded the memory.
    pub(super) fn step_end(&mut self, interpreter: &mut Interpreter) {
        if self.last.0 != op::KECCAK256 || interpreter.bytecode.instruction_result().is_some() {
            return;
        }
        let [offset, length] = self.last.1.map(|it| it.saturating_to::<usize>());
        let memory = interpreter.memory.context_memory();
        let preimage = memory.get(offset..offset.saturating_add(length)).unwrap_or_default();
        if self.preimages.insert(Bytes::copy_from_slice(preimage)) {
            self.bytes += ENTRY_BYTES + length;
        }
    }

    /// Joins the accesses with the frames of `callTracer`. A loop does so, because calls can be 1,024 deep.
    pub(super) fn finish(&mut self, root: CallFrame) -> Erc7562Frame {
        let mut accesses = mem::take(&mut self.frames).into_iter();
        let mut listed = Vec::new();
        let mut waiting = vec![(root, 0)];
        while let Some((mut call, parent)) = waiting.pop() {
            // alloy's frames have no type for a self-destruct. The caller's opcodes show it.
            let Some(kind) = kind_of(&call) else { continue };
            waiting.extend(call.calls.drain(..).rev().map(|call| (call, listed.len())));
            listed.push((joined(call, kind, accesses.next().unwrap_or_default()), parent));
        }
        loop {
            let (mut frame, parent) = listed.pop().unwrap_or_default();
            frame.calls.reverse();
            let Some((parent, _)) = listed.get_mut(parent) else {
                let keccak = mem::take(&mut self.preimages).into_iter().collect();
                return Erc7562Frame { keccak, out_of_gas: false, ..frame };
            };
            parent.calls.push(frame);
        }
    }
}

fn kind_of(call: &CallFrame) -> Option<CallFrameType> {
    Some(match call.typ.as_str() {
        "CALL" => CallFrameType::Call,
        "CALLCODE" => CallFrameType::CallCode,
        "DELEGATECALL" => CallFrameType::DelegateCall,
        "STATICCALL" => CallFrameType::StaticCall,
        "CREATE" => CallFrameType::Create,
        "CREATE2" => CallFrameType::Create2,
        _ => return None,
    })
}

fn joined(call: CallFrame, call_frame_type: CallFrameType, accesses: Erc7562Frame) -> Erc7562Frame {
    Erc7562Frame {
        call_frame_type,
        out_of_gas: call.error.as_ref().is_some_and(|error| error.contains("out of gas")),
        from: call.from,
        gas: call.gas.saturating_to(),
        gas_used: call.gas_used.saturating_to(),
        to: call.to,
        input: call.input,
        output: call.output,
        error: call.error,
        revert_reason: call.revert_reason,
        logs: call.logs,
        value: call.value,
        ..accesses
    }
}

fn entries(frame: &Erc7562Frame) -> usize {
    let slots = &frame.accessed_slots;
    let transient = slots.transient_reads.len() + slots.transient_writes.len();
    let accounts = frame.ext_code_access_info.len() + frame.contract_size.len();
    slots.reads.len() + slots.writes.len() + transient + accounts + frame.used_opcodes.len()
}

/// Reads past the journal, which would warm the account and so change the gas.
fn code_size(context: &mut impl ContextTr<Journal: JournalExt>, address: Address) -> Option<usize> {
    let loaded = context.journal_ref().evm_state().get(&address).map(|it| it.info.clone());
    let account = loaded.or_else(|| context.db_mut().basic(address).ok()?)?;
    let account = Some(account).filter(|it| !it.is_empty_code_hash())?;
    Some(account.code.or_else(|| context.db_mut().code_by_hash(account.code_hash).ok())?.len())
}

/// As [`code_size`], for a slot.
fn value_of(
    context: &mut impl ContextTr<Journal: JournalExt>,
    address: Address,
    slot: U256,
) -> Option<U256> {
    let account = context.journal_ref().evm_state().get(&address)?;
    match account.storage.get(&slot) {
        Some(slot) => Some(slot.present_value()),
        None if account.is_created() => Some(U256::ZERO),
        None => context.db_mut().storage(address, slot).ok(),
    }
}

const fn reads_code(opcode: u8) -> bool {
    matches!(opcode, op::EXTCODESIZE | op::EXTCODECOPY | op::EXTCODEHASH)
}

const fn is_call(opcode: u8) -> bool {
    matches!(opcode, op::CALL | op::CALLCODE | op::DELEGATECALL | op::STATICCALL)
}

/// Whether the tracer ignores `opcode` by default.
const fn is_trivial(opcode: u8) -> bool {
    matches!(opcode, op::ADD..=op::DIV | op::LT..=op::OR | op::NOT | op::SHL | op::SHR | op::POP | op::PUSH0..=op::SWAP16)
}
