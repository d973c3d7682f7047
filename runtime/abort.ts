/** Derives abort signals from parent signals without leaking listeners. */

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
