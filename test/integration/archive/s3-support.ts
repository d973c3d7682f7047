/** Opens S3 stores in a controlled environment. */
import { onTestFinished, vi } from 'vitest'
import type { ObjectStore, StoreOptions } from '../../../broker/archive/store/object-store.ts'
import { openStore } from '../../../broker/archive/store/open-store.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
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

/** Skips the SDK's retry backoffs until the test ends, and returns a list that receives their lengths. Timeouts keep their length. */
export function skipBackoffs(): number[] {
  const delays: number[] = []
  const { setTimeout } = globalThis
  const spy = vi.spyOn(globalThis, 'setTimeout').mockImplementation((run, delayMs = 0, ...values) => {
    if (!new Error().stack?.includes('refreshRetryTokenForRetry')) return setTimeout(run, delayMs, ...values)
    delays.push(delayMs)
    return setTimeout(run, 0)
  })
  onTestFinished(() => spy.mockRestore())
  return delays
}

/** Opens a store that is closed when the test ends. */
export async function openS3(
  url: string,
  endpoint: string | undefined,
  runtime: Runtime = nodeRuntime(),
  options: Partial<StoreOptions> = {},
): Promise<ObjectStore> {
  const store = await openStore({ url, endpoint, region: undefined, ...options }, runtime)
  onTestFinished(() => store.close())
  return store
}
