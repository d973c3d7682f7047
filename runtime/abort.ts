/** Derives abort signals from parent signals without leaking listeners. */

let sharedReason: unknown

/** An `AbortError` for signals that abort at the end of every request. `abort()` without a reason captures a stack trace each time. */
export function routineAbort(): unknown {
  return (sharedReason ??= AbortSignal.abort().reason)
}

export interface LinkedAbort {
  readonly signal: AbortSignal
  readonly abort: (reason?: unknown) => void
  /** Removes the listeners from the parent signals. Call it when the work has finished, because the parents may live much longer. */
  readonly release: () => void
}

/** An abort controller that also aborts, with the same reason, when one of `parents` does. */
export function linkAbort(...parents: readonly (AbortSignal | undefined)[]): LinkedAbort {
  const controller = new AbortController()
  const release = (): void => {
    for (const parent of parents) parent?.removeEventListener('abort', follow)
  }
  const follow = (): void => {
    release()
    controller.abort(parents.find((parent) => parent?.aborted)?.reason)
  }
  if (parents.some((parent) => parent?.aborted)) follow()
  else for (const parent of parents) parent?.addEventListener('abort', follow)
  return { signal: controller.signal, abort: (reason) => controller.abort(reason), release }
}

/**
 * Runs `work` with a signal that aborts when one of `signals` does. Use it instead of `AbortSignal.any`, which leaks memory on a long-lived
 * signal with every call.
 */
export async function withAnySignal<T>(
  signals: readonly (AbortSignal | undefined)[],
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const { signal, release } = linkAbort(...signals)
  try {
    return await work(signal)
  } finally {
    release()
  }
}

export interface AbortObserver {
  onAbort(signal: AbortSignal): void
}

const observersOf = new WeakMap<AbortSignal, Set<AbortObserver>>()

/**
 * Notifies `observer` when `signal` aborts. All observers of a signal share one event listener, because `addEventListener` takes time
 * proportional to the number of listeners. Use it where thousands of operations can wait on the same signal.
 */
export function observeAbort(signal: AbortSignal, observer: AbortObserver): void {
  const observers = observersOf.get(signal)
  if (observers !== undefined) observers.add(observer)
  else {
    observersOf.set(signal, new Set([observer]))
    signal.addEventListener('abort', notifyObservers, { once: true })
  }
}

/** Reverses `observeAbort`. The event listener is removed with the last observer. */
export function unobserveAbort(signal: AbortSignal, observer: AbortObserver): void {
  const observers = observersOf.get(signal)
  if (observers?.delete(observer) !== true || observers.size > 0) return
  observersOf.delete(signal)
  signal.removeEventListener('abort', notifyObservers)
}

const NO_OBSERVER: AbortObserver = { onAbort() {} }

/** Keeps the shared listener until `signal` aborts. Use it for a short-lived signal that many operations observe one after the other. */
export function keepObserved(signal: AbortSignal): void {
  observeAbort(signal, NO_OBSERVER)
}

function notifyObservers(this: AbortSignal): void {
  for (const observer of observersOf.get(this) ?? []) observer.onAbort(this)
  observersOf.delete(this)
}
