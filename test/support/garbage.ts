import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

/** Runs a full garbage collection. It waits one turn first, because a `WeakRef` keeps its target alive until the current turn ends. */
export async function collectGarbage(): Promise<void> {
  await setImmediate()
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  // Restore the flag, because V8 rejects cached code that was compiled with different flags.
  setFlagsFromString('--no-expose-gc')
  collect()
}
