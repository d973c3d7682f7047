/** Periodic work of a feature that a cluster may never use. */
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'

/** Like `timers.every`, but the timer starts only when `isUsed` has become true, which is checked after each change of the metadata. */
export function everyOnceUsed(
  { view, runtime }: { readonly view: MetadataView; readonly runtime: Pick<Runtime, 'timers'> },
  isUsed: () => boolean,
  periodMs: number,
  task: () => void,
): Timer {
  let timer: Timer | undefined
  const startIfUsed = (): void => {
    if (timer === undefined && isUsed()) timer = runtime.timers.every(periodMs, task)
  }
  const unsubscribe = view.subscribe(startIfUsed)
  startIfUsed()
  return {
    cancel() {
      unsubscribe()
      timer?.cancel()
    },
  }
}
