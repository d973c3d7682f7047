/** Runs streams through `tm.processor`. Each stream is one partition, because a partition has its own time. */
import { setTimeout as sleep } from 'node:timers/promises'
import { json, type ProcessorHandlers, type Tidemark, topic } from '../../../client/index.ts'
import { hopping, join, sessions, tumbling, type Window } from '../../../client/streams/index.ts'
import { keyIn } from '../../support/keys.ts'
import { CLOSING_KEY, closed, isJoin, type Shape, type Stream, type StreamEvent } from './streams.ts'

export interface Outcome {
  /** The final results, sorted, in the format of `FinalResults.java`. */
  readonly results: string[]
  /** The ids of the events in the topic of late records. */
  readonly late: number[]
}

type Result = Window<number[]> | string

const TIMEOUT_MS = 120_000
let runCount = 0

const inputOf = (name: string) => topic(name, { key: 'string', value: json<StreamEvent>() })
const outputOf = (name: string) => topic(name, { key: 'string', value: json<Result>() })

export async function runProcessor(tm: Tidemark, directory: string, shape: Shape, streams: readonly Stream[]): Promise<Outcome[]> {
  const group = `run-${runCount++}`
  const [left, right, to] = [inputOf(`${group}.left`), inputOf(`${group}.right`), outputOf(`${group}.results`)]
  const inputs = isJoin(shape) ? [left, right] : [left]
  await tm.admin.createTopic(to, { partitions: 1 })
  // The results of all streams share a partition, so a key begins with the number of its stream.
  const records = streams.flatMap((events, partition) =>
    closed(shape, events).map((value) => ({ key: keyIn(partition, streams.length, `${partition} ${value.key}`), value })),
  )
  for (const input of inputs) {
    await tm.admin.createTopic(input, { partitions: streams.length })
    await tm.producer().send(
      input,
      records.filter(({ value }) => input.name.endsWith(value.side)),
    )
  }

  const processor = tm.processor(inputs, { group, directory, time: ({ value }) => value.time, grace: shape.grace, idle: '1d' })
  const running = processor.run(handlersOf(shape, left, right, to))
  const deadlineMs = performance.now() + TIMEOUT_MS
  while ((await committedCount(tm, group)) < records.length) {
    if (performance.now() > deadlineMs) throw new Error(`the processor has not finished ${JSON.stringify(shape)}`)
    await Promise.race([running, sleep(100)])
  }
  await processor.close()
  await running

  const outcomes = streams.map((): Outcome => ({ results: [], late: [] }))
  const all = { start: 'earliest', end: 'now' } as const
  for await (const { key, value } of tm.consumer(to, all)) {
    const [stream, ownKey] = (key as string).split(' ')
    if (ownKey !== CLOSING_KEY) outcomes[Number(stream)]?.results.push(`${ownKey} ${textOf(value as Result)}`)
  }
  for await (const { partition, value } of tm.consumer(inputOf(`${group}.late`), all))
    outcomes[partition]?.late.push((value as StreamEvent).id)
  for (const one of [...inputs, to, `${group}.state`, `${group}.late`]) await tm.admin.deleteTopic(one)
  for (const { results } of outcomes) results.sort()
  return outcomes
}

/** The sum of a group's committed offsets. */
async function committedCount(tm: Tidemark, group: string): Promise<number> {
  return (await tm.admin.groups.offsets(group)).reduce((sum, { offset }) => sum + Number(offset), 0)
}

function handlersOf(
  { kind, size, every }: Shape,
  left: ReturnType<typeof inputOf>,
  right: ReturnType<typeof inputOf>,
  to: ReturnType<typeof outputOf>,
): ProcessorHandlers<string, StreamEvent, unknown> {
  const ids = { initial: (): number[] => [], add: (known: number[], { value }: { value: StreamEvent }) => [...known, value.id], to }
  const pairs = { within: size, value: (one: StreamEvent, other?: StreamEvent) => `${one.id}+${other?.id ?? null}`, to }
  switch (kind) {
    case 'tumbling':
      return tumbling(size, ids)
    case 'hopping':
      return hopping(size, every, ids)
    case 'sessions':
      return sessions(size, { ...ids, merge: (earlier, later) => [...earlier, ...later] })
    case 'inner join':
      return join(left, right, pairs)
    case 'left join':
      return join(left, right, { ...pairs, unmatched: true })
  }
}

function textOf(result: Result): string {
  return typeof result === 'string' ? result : `${result.start}..${result.end} ${result.value.toSorted((a, b) => a - b).join()}`
}
