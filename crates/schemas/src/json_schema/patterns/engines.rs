//! Keeps the instances of QuickJS that compile and match patterns.
//!
//! Invariant: there are no more engines than matches have run at one time, however many threads took turns, and each
//! has at most `PATTERN_ENGINE_BYTES_MAX`. Work that needs more gets a large engine, of which there is one at a time.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rquickjs::context::intrinsic::{RegExp, RegExpCompiler};
use rquickjs::{Context, Ctx, Exception, Runtime};

/// For the compiled patterns of an engine, and also for those of one schema.
pub const COMPILED_BYTES_MAX: usize = 4 << 20;
/// The memory for patterns that a caller has to allow for each JSON value that it checks at the same time.
pub const PATTERN_ENGINE_BYTES_MAX: usize = COMPILED_BYTES_MAX + (2 << 20);
/// Backtracking through a long text takes many times its size.
const LARGE_ENGINE_BYTES_MAX: usize = 48 << 20;

/// All schemas share the engines, because the memory is that of the process.
pub static ENGINES: RegExpEnginePool = RegExpEnginePool::new();

pub struct RegExpEnginePool {
    idle: Mutex<Vec<RegExpEngine>>,
    /// Held while a large engine exists.
    large_engine_turn: Mutex<()>,
}

/// One thread uses it at a time.
pub struct RegExpEngine {
    /// Its global object has each compiled pattern under its flags and source.
    context: Context,
    compiled_bytes: Cell<usize>,
    polls_left: Arc<AtomicUsize>,
}

struct OutOfMemory;

impl RegExpEnginePool {
    const fn new() -> Self {
        Self {
            idle: Mutex::new(Vec::new()),
            large_engine_turn: Mutex::new(()),
        }
    }

    /// `None` if `work` throws or is interrupted. It runs a second time if the first engine is too small.
    pub fn run<T>(
        &self,
        mut work: impl FnMut(&RegExpEngine, &Ctx<'_>) -> rquickjs::Result<T>,
    ) -> Option<T> {
        let idle = self.idle.lock().pop();
        let engine = idle.or_else(|| RegExpEngine::new(PATTERN_ENGINE_BYTES_MAX).ok())?;
        if let Ok(result) = engine.run(&mut work) {
            if engine.compiled_bytes.get() <= COMPILED_BYTES_MAX {
                self.idle.lock().push(engine);
            }
            return result;
        }
        drop(engine);
        let _turn = self.large_engine_turn.lock();
        let large = RegExpEngine::new(LARGE_ENGINE_BYTES_MAX).ok()?;
        large.run(&mut work).ok()?
    }
}

impl RegExpEngine {
    /// The engine interrupts its work at the first poll for which none is left. Returns how many were left.
    pub fn replace_polls_left(&self, count: usize) -> usize {
        self.polls_left.swap(count, Ordering::Relaxed)
    }

    /// An engine with more than `COMPILED_BYTES_MAX` is not used again.
    pub fn add_compiled_bytes(&self, bytes: usize) {
        self.compiled_bytes.update(|sum| sum + bytes);
    }

    fn new(memory_bytes_max: usize) -> rquickjs::Result<Self> {
        let (runtime, polls_left) = (Runtime::new()?, Arc::new(AtomicUsize::new(usize::MAX)));
        runtime.set_memory_limit(memory_bytes_max);
        // Calls come from any thread and depth. The nesting of patterns has a limit of its own.
        runtime.set_max_stack_size(0);
        let counter = polls_left.clone();
        runtime.set_interrupt_handler(Some(Box::new(move || {
            let left = counter.load(Ordering::Relaxed).checked_sub(1);
            counter.store(left.unwrap_or(0), Ordering::Relaxed);
            left.is_none()
        })));
        Ok(Self {
            context: Context::custom::<(RegExpCompiler, RegExp)>(&runtime)?,
            compiled_bytes: Cell::new(0),
            polls_left,
        })
    }

    fn run<T>(
        &self,
        work: &mut impl FnMut(&Self, &Ctx<'_>) -> rquickjs::Result<T>,
    ) -> Result<Option<T>, OutOfMemory> {
        self.context.with(|js| {
            if let Ok(result) = work(self, &js) {
                return Ok(Some(result));
            }
            // Without memory for an error, QuickJS throws null.
            let thrown = js.catch();
            match thrown.as_exception().and_then(Exception::message) {
                Some(message) if !message.contains("out of memory") => Ok(None),
                _ => Err(OutOfMemory),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use rquickjs::function::{Constructor, This};
    use rquickjs::{Function, Object};

    use super::*;

    /// The result, and the number of engines that tried.
    fn run_match(pool: &RegExpEnginePool, pattern: &str, text: &str) -> (Option<bool>, usize) {
        let mut attempt_count = 0;
        let found = pool.run(|engine, js| {
            attempt_count += 1;
            assert_eq!(pool.large_engine_turn.is_locked(), attempt_count == 2);
            engine.replace_polls_left(1000);
            let constructor: Constructor = js.globals().get("RegExp")?;
            let regexp: Object = constructor.construct((pattern,))?;
            let test: Function = regexp.get("test")?;
            test.call((This(regexp), text))
        });
        (found, attempt_count)
    }

    #[test]
    fn threads_that_take_turns_share_one_engine() {
        let pool = RegExpEnginePool::new();
        for _ in 0..8 {
            let found =
                std::thread::scope(|scope| scope.spawn(|| run_match(&pool, "a", "a")).join());
            assert_eq!(found.unwrap(), (Some(true), 1));
        }
        assert_eq!(pool.idle.lock().len(), 1);
    }

    #[test]
    fn only_work_that_lacks_memory_gets_the_large_engine_which_is_not_kept() {
        let pool = RegExpEnginePool::new();
        assert_eq!(run_match(&pool, "(", "a"), (None, 1));
        assert_eq!(run_match(&pool, "^(a+)+b", &"a".repeat(60)), (None, 1));
        assert_eq!(run_match(&pool, "b", "a"), (Some(false), 1));
        assert_eq!(pool.idle.lock().len(), 1);
        for (length, found) in [(200_000, Some(true)), (4_000_000, None)] {
            assert_eq!(
                run_match(&pool, "^(?:a|b)*$", &"a".repeat(length)),
                (found, 2)
            );
            assert_eq!(pool.idle.lock().len(), 0);
        }
    }
}
