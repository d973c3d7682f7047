/** The tidemark side of `windows.ts`, in a process of its own. */
import { connect, json, topic } from '../../../client/index.ts'
import { tumbling, type Window } from '../../../client/streams/index.ts'
import { forkCalls, serveCalls } from './child-calls.ts'

export interface Job {
  readonly group: string
  readonly input: string
  readonly output: string
  readonly directory: string
  readonly windowMs: number
  readonly graceMs: number
}

/** Counts the records of each key and window, and writes the final counts. */
export interface WindowCounter {
  start(job: Job): Promise<unknown>
  stop(): Promise<unknown>
}

export async function windowClient(address: string): Promise<WindowCounter & { close(): void }> {
  const { call, close } = await forkCalls<WindowCounter>(import.meta.filename, 'tidemark', address)
  return { start: (job) => call('start', job), stop: () => call('stop'), close }
}

if (import.meta.main)
  serveCalls<WindowCounter>(async () => {
    const tm = await connect(process.argv[3] as string)
    let processor: AsyncDisposable | undefined
    // Exit normally, so that `--cpu-prof` writes its file.
    process.once('SIGTERM', () => process.exit())
    return {
      async start({ group, input, output, directory, windowMs, graceMs }) {
        const started = tm.processor(topic(input, { key: 'string', value: 'string' }), { group, directory, grace: graceMs, idle: '1d' })
        const to = topic(output, { key: 'string', value: json<Window<number>>() })
        void started.run(tumbling(windowMs, { initial: () => 0, add: (count) => count + 1, to }))
        processor = started
      },
      stop: async () => processor?.[Symbol.asyncDispose](),
    }
  })
