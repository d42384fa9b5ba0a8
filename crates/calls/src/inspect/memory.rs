//! The memory that tracers use.
//!
//! A cheap transaction can have an enormous trace: the whole memory at each step, or the data of
//! each call, even if the callee ignores it. A deadline does not prevent this. So the size of each
//! trace is estimated while it grows. If the traces of all current transactions exceed the limit, a
//! transaction is stopped and has no trace.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::{Address, Log, U256};
use alloy_rpc_types_trace::geth::GethDebugTracingOptions;
use revm::{
    Inspector,
    bytecode::opcode::{SLOAD, SSTORE},
    context::{ContextTr, JournalTr as _},
    handler::FrameResult,
    inspector::JournalExt,
    interpreter::{
        CallInputs, CallOutcome, CreateInputs, CreateOutcome, FrameInput, InstructionResult,
        Interpreter,
        interpreter_types::{InputsTr, Jumps, MemoryTr},
    },
};
use warpline_limits::{MemoryBudget, Reservation};

use super::tracers::Tracers;

/// A limit for the memory of all traces that use it. Clones share the limit.
#[derive(Clone, Debug)]
pub struct TraceMemory(MemoryBudget);

impl TraceMemory {
    /// A limit of about `bytes` bytes.
    pub fn new(bytes: usize) -> Self {
        Self(MemoryBudget::new(bytes))
    }

    /// A limit that the traces share with other users of `budget`.
    #[doc(hidden)]
    pub const fn within(budget: MemoryBudget) -> Self {
        Self(budget)
    }
}

/// The bytes that a tracer takes at a time.
const PORTION: usize = 1 << 20;

/// The memory that a tracer has taken. Dropping it gives the memory back.
#[derive(Debug)]
pub(super) struct Taken {
    memory: Option<Reservation>,
    used: usize,
    /// Whether the memory ran out.
    exhausted: bool,
}

impl Taken {
    fn new(memory: Option<&TraceMemory>) -> Self {
        Self { memory: memory.map(|it| it.0.reserve()), used: 0, exhausted: false }
    }

    /// Counts `bytes` more bytes, and takes memory for them if needed.
    fn use_up(&mut self, bytes: usize) {
        let Some(memory) = self.memory.as_mut().filter(|_| !self.exhausted) else { return };
        self.used = self.used.saturating_add(bytes);
        let missing = self.used.saturating_sub(memory.bytes());
        self.exhausted = missing > 0 && !memory.grow(missing.max(PORTION));
    }

    /// Takes out the memory that the finished trace uses.
    pub(super) fn finish(&mut self) -> Option<Reservation> {
        let mut memory = self.memory.take()?;
        memory.release(memory.bytes().saturating_sub(self.used));
        Some(memory)
    }

    pub(super) const fn is_exhausted(&self) -> bool {
        self.exhausted
    }
}

/// The size of a step in a trace, in bytes: of the tracer's own data and of the output.
#[derive(Clone, Copy, Debug)]
struct Step {
    itself: usize,
    of_stack: usize,
    of_memory: usize,
    /// For each slot that the contract used so far. Counts for steps that use a slot.
    of_slots: usize,
    /// The highest number of steps in the trace.
    most: u64,
}

impl Step {
    fn of(tracers: &Tracers, tracing: &GethDebugTracingOptions) -> Option<Self> {
        let itself = 512;
        match &tracing.tracer {
            _ if tracers.has_vm_trace() => {
                Some(Self { itself, of_stack: 0, of_memory: 0, of_slots: 0, most: u64::MAX })
            }
            Some(tracer) if !tracer.as_str().is_empty() => None,
            _ => {
                let config = &tracing.config;
                let if_enabled = |is_enabled: bool, bytes| if is_enabled { bytes } else { 0 };
                Some(Self {
                    itself,
                    of_stack: if_enabled(config.is_stack_enabled(), 64),
                    of_memory: if_enabled(config.is_memory_enabled(), 4),
                    of_slots: if_enabled(config.is_storage_enabled(), 112),
                    most: config.limit.filter(|limit| *limit > 0).unwrap_or(u64::MAX),
                })
            }
        }
    }
}

/// The size of a frame without its data, in bytes.
const FRAME: usize = 1024;

/// Tracers with the memory that they use.
#[derive(Debug)]
pub(super) struct Counted {
    pub(super) tracers: Tracers,
    pub(super) taken: Taken,
    step: Option<Step>,
    slots: BTreeMap<Address, BTreeSet<U256>>,
    steps: u64,
    /// The [recorded bytes](Tracers::recorded_bytes) that are counted.
    recorded: usize,
}

impl Counted {
    /// `tracers`, which `tracing` describes, limited by `memory` if there is one.
    pub(super) fn new(
        tracers: Tracers,
        tracing: &GethDebugTracingOptions,
        memory: Option<&TraceMemory>,
    ) -> Self {
        let step = memory.and_then(|_| Step::of(&tracers, tracing));
        Self {
            tracers,
            taken: Taken::new(memory),
            step,
            slots: BTreeMap::new(),
            steps: 0,
            recorded: 0,
        }
    }

    /// Counts a new frame. In the format of OpenEthereum, it holds its path from the root.
    fn count_frame(&mut self, input_bytes: usize, depth: usize) {
        let path = if self.tracers.has_paths() { depth * size_of::<usize>() } else { 0 };
        self.use_up_each(FRAME + input_bytes + path);
    }

    /// Counts `bytes` for each tracer.
    fn use_up_each(&mut self, bytes: usize) {
        self.taken.use_up(bytes.saturating_mul(self.tracers.count()));
    }

    /// Counts the next step.
    fn count(&mut self, interpreter: &Interpreter) {
        let Some(step) = self.step.filter(|step| self.steps < step.most) else { return };
        self.steps += 1;
        let stack = interpreter.stack.data();
        let mut bytes =
            step.itself + step.of_stack * stack.len() + step.of_memory * interpreter.memory.size();
        if step.of_slots > 0
            && matches!(interpreter.bytecode.opcode(), SLOAD | SSTORE)
            && let Some(slot) = stack.last()
        {
            let slots = self.slots.entry(interpreter.input.target_address()).or_default();
            slots.insert(*slot);
            bytes += step.of_slots * slots.len();
        }
        self.taken.use_up(bytes);
    }

    /// Stops the frame if the memory ran out. Its callers stop at their next step.
    fn end_if_exhausted(&self, interpreter: &mut Interpreter) {
        if self.taken.is_exhausted() {
            interpreter.halt(InstructionResult::OutOfGas);
        }
    }
}

impl<CTX: ContextTr<Journal: JournalExt>> Inspector<CTX> for Counted {
    fn initialize_interp(&mut self, interpreter: &mut Interpreter, context: &mut CTX) {
        self.tracers.initialize_interp(interpreter, context);
    }

    fn step(&mut self, interpreter: &mut Interpreter, context: &mut CTX) {
        self.count(interpreter);
        self.tracers.step(interpreter, context);
        self.end_if_exhausted(interpreter);
    }

    fn step_end(&mut self, interpreter: &mut Interpreter, context: &mut CTX) {
        self.tracers.step_end(interpreter, context);
        if let new @ 1.. = self.tracers.recorded_bytes().saturating_sub(self.recorded) {
            self.recorded += new;
            self.taken.use_up(new);
        }
    }

    fn log(&mut self, context: &mut CTX, log: Log) {
        self.use_up_each(log.data.data.len());
        self.tracers.log(context, log);
    }

    fn log_full(&mut self, interpreter: &mut Interpreter, context: &mut CTX, log: Log) {
        self.use_up_each(log.data.data.len());
        self.tracers.log_full(interpreter, context, log);
    }

    fn frame_start(&mut self, context: &mut CTX, input: &mut FrameInput) -> Option<FrameResult> {
        self.tracers.frame_start(context, input)
    }

    fn frame_end(&mut self, context: &mut CTX, input: &FrameInput, result: &mut FrameResult) {
        self.tracers.frame_end(context, input, result);
    }

    fn call(&mut self, context: &mut CTX, inputs: &mut CallInputs) -> Option<CallOutcome> {
        self.count_frame(inputs.input.len(), context.journal_ref().depth());
        self.tracers.call(context, inputs)
    }

    fn call_end(&mut self, context: &mut CTX, inputs: &CallInputs, outcome: &mut CallOutcome) {
        self.use_up_each(outcome.result.output.len());
        self.tracers.call_end(context, inputs, outcome);
    }

    fn create(&mut self, context: &mut CTX, inputs: &mut CreateInputs) -> Option<CreateOutcome> {
        self.count_frame(inputs.init_code().len(), context.journal_ref().depth());
        self.tracers.create(context, inputs)
    }

    fn create_end(
        &mut self,
        context: &mut CTX,
        inputs: &CreateInputs,
        outcome: &mut CreateOutcome,
    ) {
        self.use_up_each(outcome.result.output.len());
        self.tracers.create_end(context, inputs, outcome);
    }

    fn selfdestruct(&mut self, contract: Address, target: Address, value: U256) {
        // The method has no context to infer the implementation from.
        <Tracers as Inspector<CTX>>::selfdestruct(&mut self.tracers, contract, target, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_shared_and_given_back() {
        let memory = TraceMemory::new(3 * PORTION);
        let taken = || Taken::new(Some(&memory));
        let (mut first, mut second) = (taken(), taken());
        first.use_up(PORTION + 1);
        second.use_up(1);
        assert!(!first.is_exhausted() && !second.is_exhausted());
        second.use_up(PORTION);
        assert!(second.is_exhausted());
        drop(first);
        let mut third = taken();
        third.use_up(2 * PORTION);
        assert!(!third.is_exhausted());
        drop((second, third));
        assert!(memory.0.reserve().grow(3 * PORTION));
    }
}
