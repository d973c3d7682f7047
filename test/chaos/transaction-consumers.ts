/** The library's consumers in the transaction workload: the two effectively-once stages of the chain, and a read-committed reader. */
import { TidemarkError, type Transaction } from '../../client/index.ts'
import { between, streamOf } from '../support/random.ts'
import { sleep, type TidemarkLife } from './client-process.ts'
import type { Seen } from './history.ts'
import { ACCOUNTS_TOPIC, CHAIN_GROUP, CHAIN_QUEUE, historyPartitionOf, RESULTS_TOPIC, TASKS_TOPIC, TRANSACTION_TOPICS } from './topics.ts'

const CONCURRENCY = 16
const HANDLER_MAX_MS = 10
const RESTART_MS = 200
/** The share of handler calls that throw after they have sent their output. A throw ends a member's `run`, but only one attempt of a job. */
const MEMBER_THROW_SHARE = 0.001
const WORKER_THROW_SHARE = 0.03
const HANDLER_ERROR = new Error('the handler fails on purpose')

type Handler = (input: { readonly value: Buffer | null }, context: { readonly tx: Transaction }) => Promise<void>

export function copyAsMember(life: TidemarkLife): Promise<void> {
  const handler = copyingHandler(life, TASKS_TOPIC, MEMBER_THROW_SHARE)
  const options = { group: CHAIN_GROUP, start: 'earliest', delivery: 'effectively-once', sessionTimeout: '3s', signal: life.stop } as const
  return runStage(life, async () => {
    const consumer = life.tm.consumer(ACCOUNTS_TOPIC, options)
    try {
      await consumer.run(handler, { concurrency: CONCURRENCY })
    } finally {
      await consumer.close()
    }
  })
}

export function copyAsWorker(life: TidemarkLife): Promise<void> {
  const handler = copyingHandler(life, RESULTS_TOPIC, WORKER_THROW_SHARE)
  const retry = { attempts: 1_000_000, backoff: '50ms', backoffMax: '1s' } as const
  const options = { delivery: 'effectively-once', concurrency: CONCURRENCY, lease: '3s', retry, signal: life.stop } as const
  return runStage(life, () => life.tm.queue(TASKS_TOPIC, { group: CHAIN_QUEUE }).work(handler, options))
}

/** Returns a handler that copies its input to `topic`. The value is also the key, which spreads the output over all partitions. */
function copyingHandler({ settings }: TidemarkLife, topic: string, throwShare: number): Handler {
  const chance = streamOf(settings.life, settings.name)
  return async ({ value }, { tx }) => {
    await tx.send(topic, { key: String(value), value: String(value) })
    await sleep(between(chance, 0, HANDLER_MAX_MS))
    if (chance() < throwShare) throw HANDLER_ERROR
  }
}

/** Runs a stage until the process is stopped. Restarts it after a handler's error or a retriable error. */
async function runStage({ history, stop }: TidemarkLife, run: () => Promise<void>): Promise<void> {
  while (!stop.aborted) {
    try {
      await run()
    } catch (caught) {
      const { code, message, retriable } = TidemarkError.from(caught)
      if (retriable) history.write({ op: 'break', error: code })
      else if (!message.includes(HANDLER_ERROR.message)) throw caught
      await sleep(RESTART_MS, stop)
    }
  }
}

/** Reads all transaction topics from their start. Retries if the start offsets cannot be resolved during a long outage. */
export async function readCommitted({ tm, history, stop }: TidemarkLife): Promise<void> {
  let hasRead = false
  while (!stop.aborted) {
    try {
      for await (const { topic, partition, messages } of tm
        .consumer([...TRANSACTION_TOPICS], { start: 'earliest', signal: stop })
        .batches()) {
        const records = messages.map(({ offset, value }): Seen => [Number(offset), String(value)])
        history.write({ op: 'poll', partition: historyPartitionOf(topic, partition), records })
        hasRead = true
      }
    } catch (error) {
      if (hasRead || !TidemarkError.from(error).retriable) throw error
    }
  }
}
