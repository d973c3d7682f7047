/** What the driver of an interface gets for one cell of the table. */
import type { Tidemark } from '../../../client/index.ts'
import type { Meter } from './meter.ts'

export interface Cell {
  readonly tm: Tidemark
  /** The `tidemark` executable. */
  readonly program: string
  /** The port of a node on 127.0.0.1. In a cluster, that node does not lead `topic`. */
  readonly port: number
  readonly topic: string
  /** The second topic of a transaction, or the target of a route. */
  readonly otherTopic: string
  readonly group: string
  /** The value of every record, a JSON object. */
  readonly value: Buffer
  readonly isBulk: boolean
  /** The records in one request, and the concurrent requests. Both are 1 unless `isBulk`. */
  readonly batchSize: number
  readonly lanes: number
  readonly meter: Meter
}

export type Mode = 'singly' | 'bulk'
export type FeatureName = 'write' | 'read' | 'filter' | 'group' | 'add' | 'work' | 'delay' | 'transaction' | 'copy'

/** Does the work and reports it to the meter, until the cell is over. */
export type Driver = (cell: Cell) => Promise<void>

export interface Interface {
  readonly drivers: Readonly<Partial<Record<FeatureName, Driver>>>
  /** Creates the topic in the interface's own way. Default: through the admin client. */
  readonly createTopic?: (port: number, topic: string) => Promise<unknown>
  /** The group of a topic's workers, if the interface prescribes one. */
  readonly groupOf?: (topic: string) => string
  /** The features that the interface can do only singly or only in bulk. */
  readonly onlyMode?: Readonly<Partial<Record<FeatureName, Mode>>>
  /** Returns true if a cell starts a process for each record or transaction, which takes longer than the work. */
  readonly startsProcesses?: (feature: FeatureName, mode: Mode) => boolean
  /** True if a worker takes its next job before its acknowledgement is confirmed. */
  readonly hasUnconfirmedAcks?: boolean
}

/** Longer than any run, so that the cell measures only storing. It is also the maximum of SQS. */
export const DELAY_SECONDS = 900

/** Matches every record, so that the reader evaluates it and still delivers the whole backlog. */
export const FILTER = 'value.kind=order'

export function times<T>(count: number, make: (at: number) => T): T[] {
  return Array.from({ length: count }, (_, at) => make(at))
}

/** Repeats `step` until the cell is over. It resolves with the number of records that it has completed. */
export async function repeat({ meter }: Cell, step: () => Promise<number>): Promise<void> {
  while (!meter.isOver) meter.add(await step())
}

export async function inLanes({ lanes }: Pick<Cell, 'lanes'>, run: (lane: number) => Promise<void>): Promise<void> {
  await Promise.all(times(lanes, run))
}

/** The topic of each record of one transaction. They alternate, because a single batch would need no transaction. */
export function transactionTopics({ topic, otherTopic, batchSize }: Cell): string[] {
  return times(Math.max(2, batchSize), (at) => (at % 2 === 0 ? topic : otherTopic))
}

/** Returns the number of values. Throws if one does not have the size of the cell's value. */
export function countValues<T>({ value }: Cell, records: readonly T[], sizeOf: (record: T) => number | undefined): number {
  for (const record of records)
    if (sizeOf(record) !== value.length) throw new Error(`received a value of ${sizeOf(record)} bytes instead of ${value.length}`)
  return records.length
}
