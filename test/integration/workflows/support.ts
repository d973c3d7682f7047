/** Helpers for the tests of workflows. */
import { expect, onTestFinished } from 'vitest'
import { json, type Run, type Tidemark, type WorkflowWorkOptions, workflow } from '../../../client/index.ts'

export const EVENTS = { go: json<unknown>(), stop: json<unknown>() }

export type AnyRun = Run<ReturnType<typeof json<unknown>>, typeof EVENTS>
export type Flow = ReturnType<typeof flowOf>
export type Work = (input: never, run: AnyRun) => unknown

export function flowOf(tm: Tidemark, name: string, version = 1) {
  return tm.workflow(workflow(name, { events: EVENTS, version }))
}

/** Runs a worker until `stop` or the end of the test. Steps have one attempt, unless `options` says otherwise. */
export function deploy(tm: Tidemark, name: string, work: Work, { version, ...options }: WorkflowWorkOptions & { version?: number } = {}) {
  const flow = flowOf(tm, name, version)
  const errors: string[] = []
  const controller = new AbortController()
  const onError = (error: unknown): void => void errors.push(String(error))
  const ended = flow.work(work as never, {
    concurrency: 10,
    retry: { attempts: 1 },
    closeTimeout: 100,
    onError,
    ...options,
    signal: controller.signal,
  })
  const stop = (): Promise<void> => {
    controller.abort()
    return ended
  }
  onTestFinished(() => stop().catch(() => {}))
  return { flow, errors, ended, stop }
}

export async function untilState(flow: Pick<Flow, 'status'>, id: string, state: string): Promise<void> {
  await expect.poll(async () => (await flow.status(id)).state).toBe(state)
}

/** Each item as `NAME STATE`. */
export async function stepsOf(flow: Flow, id: string): Promise<string[]> {
  return (await flow.history(id)).map(({ name, kind, state }) => `${name || kind} ${state}`)
}

export function fail(message: string): never {
  throw new Error(message)
}
