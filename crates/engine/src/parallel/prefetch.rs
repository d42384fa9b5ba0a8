//! Asks the processor for cache lines early, so that several misses overlap. That changes no result.
//!
//! Another core has often written the lines of a location last. Only x86-64 gets these hints.

#![cfg_attr(
    target_arch = "x86_64",
    expect(unsafe_code, reason = "no stable function has these instructions")
)]

const LINE: usize = 64;
/// The processor itself notices a longer scan.
const MAX_BYTES: usize = 8 * LINE;

/// Fetches the first lines of `value`, which the caller will soon read.
#[inline(always)]
pub(super) fn to_read<T: ?Sized>(value: &T) {
    fetch::<false>(std::ptr::from_ref(value).addr(), size_of_val(value));
}

/// Fetches the first lines of `value`, and takes them away from other cores.
#[inline(always)]
pub(super) fn to_write<T: ?Sized>(value: &T) {
    fetch::<true>(std::ptr::from_ref(value).addr(), size_of_val(value));
}

/// Fetches the place of the next item of `list`.
#[inline(always)]
pub(super) fn to_push<T>(list: &mut Vec<T>) {
    list.spare_capacity_mut().first().inspect(|place| to_write(*place));
}

/// Fetches the place after `item`, where its list will probably put the next one.
#[inline(always)]
pub(super) fn to_write_after<T>(item: &T) {
    fetch::<true>(std::ptr::from_ref(item).addr() + size_of::<T>(), size_of::<T>());
}

#[inline(always)]
fn fetch<const WRITES: bool>(start: usize, len: usize) {
    let Some(last) = len.min(MAX_BYTES).checked_sub(1) else { return };
    for line in 0..last.div_ceil(LINE) + 1 {
        let _address = start + last.min(line * LINE);
        #[cfg(target_arch = "x86_64")]
        // SAFETY: A prefetch changes neither memory nor registers, and never faults.
        unsafe {
            if WRITES {
                std::arch::asm!("prefetchw [{}]", in(reg) _address, options(nomem, nostack, preserves_flags));
            } else {
                std::arch::asm!("prefetcht0 [{}]", in(reg) _address, options(nomem, nostack, preserves_flags));
            }
        }
    }
}
