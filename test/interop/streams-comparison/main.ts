/**
 * Runs seeded streams through the windows and joins of Kafka Streams and of tidemark, and compares the final results. The exit status is 1
 * if they differ. Needs Java and Maven.
 *
 *   node scripts/run.mjs test/interop/streams-comparison/main.ts [--streams 2000] [--seed 1] [--kind KIND]... [--sessions MODE]
 *     [--show 2] [--shrink]
 *
 * One difference is by design: tidemark sets a join's record aside if it is before the watermark, and Kafka Streams still joins some. Such
 * streams are counted separately. Their results must be those of Kafka Streams without the late records.
 *
 * `--sessions` selects how Kafka Streams finds the final results of sessions:
 *
 * - `suppress` is `untilWindowCloses` with the default retention.
 * - `emit-on-close` is `EmitStrategy.onWindowClose` with a long retention.
 * - `settled` retains a session exactly as long as it accepts records, and suppresses all results until the stream has ended.
 *
 * Kafka Streams 4.4 has these faults, which are reported like any other difference. The examples have one key unless they name two.
 *
 * - `suppress` ends a session 1 ms early. With gap 10 and grace 0, `b@0 a@10 b@0` gives two results for b's session 0..0.
 * - `emit-on-close` reopens a session that it has emitted. With gap 10 and grace 0, `0 11 1` counts the first record in two results.
 * - A left join ignores the grace period for a left record that is more than the distance behind. With distance 60 and grace 150,
 *   `left@150 left@60 right@150 right@0` reports the second record both with its partner and without one.
 */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { inDirectory, withNode } from '../../../scripts/bench/harness.ts'
import { countOf, flagsOf, knownOf } from '../../../scripts/flags.ts'
import { type Driver, startDriver } from './kafka-streams.ts'
import { type Outcome, runProcessor } from './processor.ts'
import { eventsOf, isJoin, KINDS, merged, type Shape, type Stream, shapeOf } from './streams.ts'

const PARTITIONS_MAX = 100

interface Verdict {
  readonly events: Stream
  readonly resultCount: number
  readonly hasLate: boolean
  /** Whether late records of a join change the results of Kafka Streams. */
  readonly differsByDesign: boolean
  readonly difference: string | undefined
}

type Compare = (shape: Shape, streams: readonly Stream[]) => Promise<Verdict[]>

const { values: flags } = flagsOf({
  options: {
    streams: { type: 'string', default: '2000' },
    seed: { type: 'string', default: '1' },
    kind: { type: 'string', multiple: true, default: [...KINDS] },
    sessions: { type: 'string', default: 'suppress' },
    show: { type: 'string', default: '2' },
    shrink: { type: 'boolean', default: false },
  },
})
const [firstSeed, shownPerKind] = [countOf('seed', flags.seed), countOf('show', flags.show)]
const seeds = Array.from({ length: countOf('streams', flags.streams, 1) }, (_, at) => firstSeed + at)
knownOf('kind', flags.kind, KINDS)
knownOf('mode', [flags.sessions], ['suppress', 'emit-on-close', 'settled'])

await inDirectory(async (directory) => {
  const driver = await startDriver(join(directory, 'kafka-streams'), flags.sessions)
  try {
    await withNode(async (tm) => {
      const compare: Compare = async (shape, streams) => {
        const outcomes = await runProcessor(tm, join(directory, 'tidemark'), shape, streams)
        return Array.fromAsync(outcomes, (outcome, at) => judge(driver, shape, streams[at] as Stream, outcome))
      }
      for (const kind of flags.kind) await compareKind(kind, compare)
    })
  } finally {
    driver.close()
  }
})

async function compareKind(kind: string, compare: Compare): Promise<void> {
  const verdicts: Verdict[] = []
  let differences = 0
  for (const [shape, ofShape] of Map.groupBy(seeds, shapeOf))
    while (shape.kind === kind && ofShape.length > 0) {
      const batch = ofShape.splice(0, PARTITIONS_MAX)
      for (const [at, verdict] of (await compare(shape, batch.map(eventsOf))).entries()) {
        verdicts.push(verdict)
        if (verdict.difference === undefined || ++differences > shownPerKind) continue
        const { events, difference } = flags.shrink ? await shrink(shape, verdict, compare) : verdict
        console.log(`FOUND a difference; repeat with: --streams 1 --seed ${batch[at]} --sessions ${flags.sessions} --shrink`)
        console.log(`  ${JSON.stringify(shape)}\n  ${events.map(({ id, side, key, time }) => `${id}:${side}:${key}@${time}`).join(' ')}`)
        console.log(`  ${difference}`)
      }
    }
  if (verdicts.length === 0) return
  const results = verdicts.reduce((sum, { resultCount }) => sum + resultCount, 0)
  const [late, byDesign] = [verdicts.filter(({ hasLate }) => hasLate).length, verdicts.filter((one) => one.differsByDesign).length]
  const design = kind.endsWith('join') ? ` (${byDesign} of them differ by design)` : ''
  console.log(`${kind}: ${verdicts.length} streams, ${results} results, ${late} with late records${design}, ${differences} differences`)
  if (differences > 0) process.exitCode = 1
}

async function judge(driver: Driver, shape: Shape, events: Stream, { results, late }: Outcome): Promise<Verdict> {
  const summary = { events, resultCount: results.length, hasLate: late.length > 0 }
  const theirs = await driver.run(shape, events)
  if (!isJoin(shape) || late.length === 0) return { ...summary, differsByDesign: false, difference: differenceOf(results, theirs) }
  const expected = events
    .filter(({ time }, at) => events.slice(0, at).some((earlier) => time < earlier.time - shape.grace))
    .map(({ id }) => id)
  const punctual = events.filter(({ id }) => !late.includes(id))
  const difference = isDeepStrictEqual(late, expected)
    ? differenceOf(results, await driver.run(shape, punctual))
    : `tidemark reports ${late.join()} as late, but ${expected.join() || 'none'} are before the watermark`
  return { ...summary, differsByDesign: !isDeepStrictEqual(results, theirs), difference }
}

/** A result that is sent twice is a difference too. */
function differenceOf(ours: readonly string[], theirs: readonly string[]): string | undefined {
  if (isDeepStrictEqual(ours, theirs)) return undefined
  const surplus = (some: readonly string[], others: readonly string[]): string =>
    JSON.stringify(some.filter((result, at) => others[others.indexOf(result) + at - some.indexOf(result)] !== result))
  return `only tidemark: ${surplus(ours, theirs)}, only Kafka Streams: ${surplus(theirs, ours)}`
}

/** Removes events for as long as a difference remains. */
async function shrink(shape: Shape, verdict: Verdict, compare: Compare): Promise<Verdict> {
  const { events } = verdict
  const shorter: Stream[] = []
  for (let length = events.length >> 1; length >= 1; length >>= 1)
    for (let at = 0; at < events.length; at += length) shorter.push(merged(events.toSpliced(at, length)))
  const smaller = shorter.length === 0 ? undefined : (await compare(shape, shorter)).find(({ difference }) => difference !== undefined)
  return smaller === undefined ? verdict : shrink(shape, smaller, compare)
}
