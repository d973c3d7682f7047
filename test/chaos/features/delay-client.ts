/** Sends and cancels delayed records, and records when they and the runs of the schedule arrive. */
import { type Message, TidemarkError } from '../../../client/index.ts'
import { between, pick } from '../../support/random.ts'
import { endingOf, sleep } from '../client-process.ts'
import type { Seen } from '../history.ts'
import { DELAYED_TOPIC, SCHEDULE_TOPIC } from './topics.ts'
import { repeat, runTimeOf, valueOf, type WorkloadContext } from './workload.ts'

const SEND_EVERY_MS = 400
const DELAYS_MS = [1000, 4000, 12_000]
const DELIVER_AT_SHARE = 0.2
const CANCEL_SHARE = 0.1

/**
 * Records with the same key and delay must stay in order, so they share a `request` number in the history. A record with a `deliverAt`, or
 * one that is cancelled at about its due time, has its own key and number.
 */
export function sendDelayed(context: WorkloadContext): Promise<void> {
  const { tm, history, process, chance } = context
  const producer = tm.producer()
  return repeat(context, SEND_EVERY_MS, async (id) => {
    const [value, delayMs] = [`${process}:${id}`, pick(chance, DELAYS_MS)]
    const [hasDeliverAt, isCancelled] = [chance() < DELIVER_AT_SHARE, chance() < CANCEL_SHARE]
    const request = hasDeliverAt || isCancelled ? -id : delayMs
    const [key, dueMs] = [`${process}/${request}`, Date.now() + delayMs]
    history.write({ op: 'send', type: 'invoke', id, value, request, dueMs })
    try {
      await producer.send(DELAYED_TOPIC, { key, value, ...(hasDeliverAt ? { deliverAt: new Date(dueMs) } : { delay: delayMs }) })
      history.write({ op: 'send', type: 'ok', id })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      return history.write({ op: 'send', type: endingOf(error), id, error: error.code })
    }
    if (!isCancelled) return
    await sleep(Math.max(0, dueMs - Date.now() + between(chance, -300, 100)), context.stop)
    history.write({ op: 'cancel', type: 'invoke', target: value })
    const { cancelled, lowerBound } = await tm.admin.delayed.cancel(DELAYED_TOPIC, { key })
    if (cancelled > 0 || !lowerBound) history.write({ op: 'cancel', type: 'ok', target: value, isCancelled: cancelled > 0 })
  })
}

export function watchDelayed(context: WorkloadContext): Promise<void> {
  return watch(context, DELAYED_TOPIC, valueOf)
}

export function watchSchedule(context: WorkloadContext): Promise<void> {
  return watch(context, SCHEDULE_TOPIC, runTimeOf)
}

function watch(context: WorkloadContext, topic: string, textOf: (message: Message<Buffer, Buffer>) => string): Promise<void> {
  const { tm, history, stop } = context
  const follow = async (): Promise<void> => {
    for await (const { partition, messages } of tm.consumer(topic, { start: 'latest', signal: stop }).batches()) {
      const records = messages.map((message): Seen => [Number(message.offset), textOf(message)])
      history.write({ op: 'poll', partition, records, wallMs: Date.now() })
    }
  }
  return repeat(context, 500, follow, 1)
}
