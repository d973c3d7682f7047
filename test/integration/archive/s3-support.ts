/** Opens S3 stores in a controlled environment. */
import { onTestFinished } from 'vitest'
import type { ObjectStore, StoreOptions } from '../../../broker/archive/store/object-store.ts'
import { openStore } from '../../../broker/archive/store/open-store.ts'
import { nodeRuntime, nodeTimers } from '../../../runtime/node.ts'
import type { Runtime } from '../../../runtime/runtime.ts'

/** Sets environment variables until the test ends. */
export function setEnvironment(variables: Readonly<Record<string, string>>): void {
  const previous = Object.keys(variables).map((name) => [name, process.env[name]] as const)
  Object.assign(process.env, variables)
  onTestFinished(() => {
    for (const [name, value] of previous)
      if (value === undefined) delete process.env[name]
      else process.env[name] = value
  })
}

/** A runtime that skips retry backoffs, and appends their lengths to `delays`. Timeouts keep their length. */
export function withoutBackoff(delays: number[] = []): Runtime {
  const after = (delayMs: number, run: () => void) => {
    // Backoffs have jitter, and timeouts are whole seconds.
    if (delayMs % 1000 === 0) return nodeTimers.after(delayMs, run)
    delays.push(delayMs)
    return nodeTimers.after(0, run)
  }
  return { ...nodeRuntime(), timers: { ...nodeTimers, after } }
}

/** Opens a store that is closed when the test ends. */
export async function openS3(
  url: string,
  endpoint: string | undefined,
  runtime: Runtime = withoutBackoff(),
  options: Partial<StoreOptions> = {},
): Promise<ObjectStore> {
  const store = await openStore({ url, endpoint, region: undefined, ...options }, runtime)
  onTestFinished(() => store.close())
  return store
}
