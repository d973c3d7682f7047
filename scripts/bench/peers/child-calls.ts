/** Calls the methods of an object in a child process, so that a client's CPU time and garbage do not affect the other clients. */
import { fork } from 'node:child_process'
import { once } from 'node:events'

type Methods<Calls> = Record<keyof Calls, (...args: never[]) => Promise<unknown>>

/** Supports one call at a time. */
export interface ChildCalls<Calls extends Methods<Calls>> {
  call<Name extends keyof Calls>(name: Name, ...args: Parameters<Calls[Name]>): Promise<Awaited<ReturnType<Calls[Name]>>>
  close(): void
}

/** Runs `node <file> <library> <address>`, and resolves when that process has called `serveCalls`. */
export async function forkCalls<Calls extends Methods<Calls>>(
  file: string,
  library: string,
  address: number | string,
): Promise<ChildCalls<Calls>> {
  const child = fork(file, [library, String(address)])
  const ended = once(child, 'exit').then(() => [{ error: 'the client process exited' }])
  const response = async (): Promise<never> => {
    const [{ result, error }] = (await Promise.race([once(child, 'message'), ended])) as [{ result: never; error?: string }]
    if (error !== undefined) throw new Error(`${library}: ${error}`)
    return result
  }
  await response()
  return {
    call(name, ...args) {
      child.send([name, ...args])
      return response()
    },
    close: () => void child.kill(),
  }
}

/** Serves the parent's calls until it exits. `open` runs at the first call, because the server may not be running before. */
export function serveCalls<Calls extends Methods<Calls>>(open: () => Promise<Calls>): void {
  let opened: Promise<Calls> | undefined
  process.once('disconnect', () => process.exit())
  process.on('message', ([name, ...args]: [keyof Calls, ...never[]]) => {
    opened ??= open()
    opened
      .then((calls) => calls[name](...args))
      .then(
        (result) => process.send?.({ result }),
        (error: unknown) => process.send?.({ error: String((error as Error).stack) }),
      )
  })
  process.send?.({})
}
