/**
 * Runs the real producer over real sockets with random faults, and then checks that:
 *
 * - every acknowledged record is in the log exactly once, at the offset in its receipt;
 * - no `failed` record is in the log, and an `indeterminate` record is in it at most once;
 * - the records of each partition are in send order.
 */
import { fc } from '../support/properties.ts'
import { expect, it } from 'vitest'
import type { Receipt, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { FakeBroker, type ProduceAttempt, type ProduceFault } from './fake-broker.ts'
import { asTidemarkError, clientOf } from './support.ts'

const TOPIC = 't'
const PARTITIONS = 3

/** The fault for one produce request. */
type Step =
  'fine' | 'drop before' | 'drop after' | 'hang before' | 'hang after' | 'late' | 'busy' | 'too large' | 'move leader' | 'lie' | 'cut'

const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 4, arbitrary: fc.constant<Step>('fine') },
  { weight: 6, arbitrary: fc.constantFrom<Step>('drop before', 'drop after', 'late', 'busy', 'too large', 'move leader', 'cut') },
  { weight: 1, arbitrary: fc.constantFrom<Step>('hang before', 'hang after', 'lie') },
)

interface Sent {
  readonly value: string
  readonly partition: number
  readonly outcome: Promise<Receipt | TidemarkError>
}

/** Applies one fault from `steps` to each produce request. Once the steps are used up, requests have no faults. */
function injectFaults(broker: FakeBroker, steps: readonly Step[]): void {
  let at = 0
  let refusal: { readonly attempt: ProduceAttempt; readonly error: TidemarkError } | undefined
  /** Batches that were already attempted. A real node would not reject them as too large on a retry. */
  const tried = new Set<string>()
  const keyOf = ({ producerId, partition, baseSequence }: ProduceAttempt): string => `${producerId} ${partition} ${baseSequence}`
  const refuse = (attempt: ProduceAttempt | undefined, error: TidemarkError): void => {
    if (attempt !== undefined) refusal = { attempt, error }
  }
  broker.refuse = (attempt) => {
    const { partition, baseSequence, producerId } = attempt
    const hit = refusal?.attempt
    return hit?.partition === partition && hit.baseSequence === baseSequence && hit.producerId === producerId ? refusal?.error : undefined
  }
  const fault = (current: Step | undefined, attempts: readonly ProduceAttempt[]): ProduceFault | undefined => {
    switch (current) {
      case 'drop before':
        return { drop: 'before' }
      case 'drop after':
        return { drop: 'after' }
      case 'hang before':
        return { hang: 'before' }
      case 'hang after':
        return { hang: 'after' }
      case 'late':
        return { until: new Promise((resolve) => setTimeout(resolve, 5)) }
      case 'lie':
        return { lie: new TidemarkError('INTERNAL', 'it went wrong, after writing') }
      case 'cut':
        setImmediate(() => broker.cut())
        return undefined
      case 'busy':
        refuse(attempts[0], new TidemarkError('BUSY', undefined, { retryAfterMs: 10 }))
        return undefined
      case 'too large':
        refuse(
          attempts.find((attempt) => !tried.has(keyOf(attempt))),
          new TidemarkError('RECORD_TOO_LARGE'),
        )
        return undefined
      case 'move leader':
        broker.moveLeader(TOPIC, attempts[0]?.partition ?? 0, 1 - (attempts[0]?.node ?? 0))
        return undefined
      default:
        return undefined
    }
  }
  broker.produceFault = (attempts) => {
    refusal = undefined
    const current = fault(steps[at++], attempts)
    for (const attempt of attempts) tried.add(keyOf(attempt))
    return current
  }
}

async function sendAll(tm: Tidemark, bursts: readonly number[], signals: readonly AbortSignal[] = []): Promise<Sent[]> {
  const producer = tm.producer({ batchBytes: 150, requestTimeout: '1s', deliveryTimeout: '5m', withdrawOnAbort: signals.length > 0 })
  const sent: Sent[] = []
  for (const count of bursts) {
    for (let n = 0; n < count; n++) {
      const value = `v${sent.length}`
      const partition = sent.length % PARTITIONS
      const signal = signals[sent.length % 7]
      const outcome = producer.send(TOPIC, { value, partition }, signal && { signal }).catch(asTidemarkError)
      sent.push({ value, partition, outcome })
    }
    await new Promise((resolve) => setImmediate(resolve))
  }
  await Promise.all(sent.map(({ outcome }) => outcome))
  await producer.flush()
  expect(producer.bufferedBytes).toBe(0)
  return sent
}

async function expectKept(broker: FakeBroker, sent: readonly Sent[]): Promise<void> {
  for (let partition = 0; partition < PARTITIONS; partition++) {
    const records = await broker.records(TOPIC, partition)
    const values = records.map((record) => String(record.value))
    const own = sent.filter((one) => one.partition === partition)
    expect(records.map(({ offset }) => offset)).toEqual(records.map((_, index) => index))
    for (const { value, outcome } of own) {
      const result = await outcome
      const copies = values.filter((one) => one === value).length
      if (!TidemarkError.is(result)) expect([copies, values[Number(result.offset)]], 'acknowledged').toEqual([1, value])
      else if (result.outcome === 'failed') expect(copies, `${value} failed with ${result.code}`).toBe(0)
      else expect([result.outcome, copies <= 1]).toEqual(['indeterminate', true])
    }
    expect(values).toEqual(own.map(({ value }) => value).filter((value) => values.includes(value)))
  }
}

it('keeps its delivery guarantees under random faults', async () => {
  const bursts = fc.array(fc.integer({ min: 1, max: 25 }), { minLength: 1, maxLength: 6 })
  await fc.assert(
    fc.property(bursts, fc.array(step, { maxLength: 14 }), async (counts, steps) => {
      await using broker = await FakeBroker.start(2)
      broker.createTopic(TOPIC, PARTITIONS)
      injectFaults(broker, steps)
      await using tm = clientOf(broker, { speed: 40 })
      await expectKept(broker, await sendAll(tm, counts))
    }),
    {
      numRuns: 40,
      // In this example, a batch is rejected permanently while the previous batch is written but unacknowledged.
      examples: [
        [
          [10, 2, 21, 22],
          ['fine', 'fine', 'hang after', 'too large'],
        ],
      ],
    },
  )
}, 60_000)

it('keeps them when sends are aborted between the faults', async () => {
  const abortAt = fc.array(fc.integer({ min: 1, max: 10 }), { minLength: 4, maxLength: 4 })
  await fc.assert(
    fc.property(abortAt, fc.array(step, { minLength: 6, maxLength: 14 }), async (requests, steps) => {
      await using broker = await FakeBroker.start(2)
      broker.createTopic(TOPIC, PARTITIONS)
      injectFaults(broker, steps)
      const aborts = requests.map(() => new AbortController())
      const { produceFault } = broker
      let count = 0
      broker.produceFault = (attempts) => {
        count++
        for (const [at, abort] of aborts.entries()) if (requests[at] === count) abort.abort()
        return produceFault?.(attempts)
      }
      await using tm = clientOf(broker, { speed: 40 })
      const signals = aborts.map(({ signal }) => signal)
      const sent = await sendAll(tm, [40, 40], signals)
      await expectKept(broker, sent)
      for (const { outcome } of sent) expect(await outcome).not.toMatchObject({ code: 'OUT_OF_ORDER_SEQUENCE' })
    }),
    { numRuns: 40 },
  )
}, 60_000)
