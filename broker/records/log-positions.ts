/** Asks the leaders of partitions where their logs begin and end, and when records were written. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Broker } from '../broker.ts'
import type { LogPosition } from '../groups/lag.ts'
import { THIS_NODE } from './router.ts'
import { findOffsets, type ListOffsetsResult, type OffsetTarget } from './operations/logs.ts'

/** How long to wait for one leader. The answers of the others are useful without it. */
const ASK_TIMEOUT_MS = 2000

/** How many partitions one call asks about. Each takes three answers. */
const PARTITIONS_PER_CALL = 3000

export interface Question {
  readonly topic: string
  readonly partition: number
  /** What to look up besides the beginning and the end. */
  readonly target: OffsetTarget
}

/** One answer per question, in order. It is an error where the leader gave no answer. */
export async function askPositions(broker: Broker, questions: readonly Question[]): Promise<(LogPosition | TidemarkError)[]> {
  const answers = new Array<LogPosition | TidemarkError>(questions.length)
  const byLeader = broker.router.byLeader(questions.map((question, index) => ({ ...question, index })))
  await Promise.all(
    [...byLeader].flatMap(([leader, all]) =>
      Array.from({ length: Math.ceil(all.length / PARTITIONS_PER_CALL) }, async (_, call) => {
        const asked = all.slice(call * PARTITIONS_PER_CALL, (call + 1) * PARTITIONS_PER_CALL)
        const found = await askLeader(broker, leader, asked)
        asked.forEach((question, place) => {
          const answer = found[place] as LogPosition | TidemarkError
          answers[question.index] = TidemarkError.is(answer) ? broker.router.explain(question, answer) : answer
        })
      }),
    ),
  )
  return answers
}

async function askLeader(broker: Broker, leader: number, questions: readonly Question[]): Promise<(LogPosition | TidemarkError)[]> {
  const partitions = questions.flatMap(({ topic, partition, target }) =>
    [{ kind: 'earliest' } as const, { kind: 'latest' } as const, target].map((wanted) => ({
      topic,
      partition,
      leaderEpoch: undefined,
      target: wanted,
    })),
  )
  try {
    const results = await broker.router.toNode(THIS_NODE, leader, {
      kind: 'read',
      timeoutMs: ASK_TIMEOUT_MS,
      local: () => findOffsets(broker, partitions),
      remote: (node) => node.listOffsets(partitions),
    })
    return questions.map((_, place) => positionOf(results.slice(place * 3, place * 3 + 3)))
  } catch (error) {
    const known = TidemarkError.from(error)
    return questions.map(() => known)
  }
}

function positionOf(results: readonly ListOffsetsResult[]): LogPosition | TidemarkError {
  const failed = results.find(({ error }) => error !== undefined)?.error
  if (failed !== undefined) return failed
  const [earliest, latest, looked] = results
  if (earliest?.found === undefined || latest?.found === undefined || looked === undefined)
    return new TidemarkError('INTERNAL', 'the leader answered too little')
  return {
    logStartOffset: earliest.found.offset,
    highWatermark: latest.found.offset,
    found: looked.found && { offset: looked.found.offset, timestampMs: Math.max(0, looked.found.timestampMs ?? 0) },
  }
}
