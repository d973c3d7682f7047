/** A file store in memory that the nodes of several clusters share, and helpers for the tests of the archive. */
import { expect } from 'vitest'
import { FileStore } from '../../../broker/archive/store/file-store.ts'
import type { ObjectStore, OpenStore } from '../../../broker/archive/store/object-store.ts'
import { type FileLocation, parseArchiveUrl } from '../../../broker/config/archive-url.ts'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import type { NodeConfig } from '../../../broker/config/node-config.ts'
import type { PartitionArchiveStatus } from '../../../client/admin/archive-types.ts'
import { type ProducerOptions, type Tidemark, topic } from '../../../client/index.ts'
import { parseCheckpoint } from '../../../log/checkpoint.ts'
import { readLogFile } from '../../../log/directory/data-dir-files.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { untilAborted } from '../../../protocol/retry.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import type { Deployment, DeployOptions } from '../topologies.ts'

export const ARCHIVE_URL = 'file:///bucket'

/** Settings with which every record leaves the disks as soon as it is archived. */
export const TIERED = { 'local.retention.ms': '0', 'file.delete.delay.ms': '0' }

const NEVER = new AbortController().signal

type Operation = 'put' | 'get' | 'list' | 'listFolders' | 'delete' | 'copy'

export class Bucket {
  /** Runs before each request of a node. It may delay or fail the request. */
  before: (operation: Operation, key: string) => unknown = () => {}
  readonly requests: { readonly operation: Operation; readonly key: string }[] = []
  readonly #runtime = { ...nodeRuntime(), files: new MemoryFiles() }
  /** Direct access, without the faults. */
  readonly store = this.#storeAt(ARCHIVE_URL)

  /** Deployment options for a cluster that archives to this bucket within milliseconds. */
  options(archive: Partial<NodeConfig['archive']> = {}, { settings, ...options }: DeployOptions = {}): DeployOptions {
    const own = { ...loadNodeConfig({}).config.archive, url: ARCHIVE_URL, everyMs: 100, keptMs: 3_600_000, ...archive }
    const transactions = { timeoutMaxMs: 900_000, statePartitions: 1 }
    return {
      ...options,
      settings: { archive: own, retentionCheckMs: 100, transactions, ...settings },
      start: { openStore: this.#open } as never,
    }
  }

  /** Makes all requests fail until the returned function is called. */
  stop(): () => void {
    this.before = () => Promise.reject(new TidemarkError('ARCHIVE_UNAVAILABLE', 'the test has stopped the store'))
    return () => this.resume()
  }

  /** Makes the requests of one kind wait until the returned function is called. */
  hold(kind: Operation): () => void {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.before = (operation) => (operation === kind ? promise : undefined)
    return () => {
      this.resume()
      resolve()
    }
  }

  /** The keys that contain `part`, sorted. */
  async keys(part = ''): Promise<string[]> {
    const folders = await this.store.listFolders('', NEVER)
    const objects = await Promise.all(folders.map((folder) => Array.fromAsync(this.store.list(`${folder}/`, NEVER))))
    return objects.flatMap((list) => list.map(({ key }) => key).filter((key) => key.includes(part))).sort()
  }

  /** Replaces the content of an object, or deletes the object if `change` returns undefined. */
  async change(key: string, change: (content: Buffer) => Buffer | undefined): Promise<void> {
    const content = change((await this.store.get(key, undefined, NEVER)) ?? Buffer.alloc(0))
    await (content === undefined ? this.store.delete(key, NEVER) : this.store.put(key, [content], NEVER))
  }

  /** Ends all faults. */
  resume(): void {
    this.before = () => {}
  }

  #storeAt(url: string): FileStore {
    return new FileStore(parseArchiveUrl(url) as FileLocation, this.#runtime)
  }

  readonly #open: OpenStore = async ({ url }) => {
    const store = this.#storeAt(url)
    const enter = async (operation: Operation, key: string, signal: AbortSignal): Promise<void> => {
      this.requests.push({ operation, key })
      await untilAborted(Promise.resolve(this.before(operation, key)), signal)
    }
    const wrapped: ObjectStore = {
      url: store.url,
      put: (key, parts, signal) => enter('put', key, signal).then(() => store.put(key, parts, signal)),
      get: (key, range, signal) => enter('get', key, signal).then(() => store.get(key, range, signal)),
      listFolders: (folder, signal) => enter('listFolders', folder, signal).then(() => store.listFolders(folder, signal)),
      delete: (key, signal) => enter('delete', key, signal).then(() => store.delete(key, signal)),
      copy: (source, from, key, signal) => enter('copy', key, signal).then(() => store.copy(this.#storeAt(source.url), from, key, signal)),
      async *list(folder, signal) {
        await enter('list', folder, signal)
        yield* store.list(folder, signal)
      },
      close: () => store.close(),
    }
    return wrapped
  }
}

/** The offset at which the partition's log starts on the disk of its leader. */
export async function localStartOf(cluster: Deployment, name: string, partition = 0): Promise<number> {
  const path = `/tidemark/topics/${name}-${partition}/checkpoint.json`
  const content = await readLogFile((await cluster.leaderOf(name, partition)).files, path)
  return content === undefined ? 0 : parseCheckpoint(content, path).logStartOffset
}

/** Waits until all stable records of the topic are only in the archive. */
export async function untilTiered(cluster: Deployment, name: string): Promise<void> {
  for (const { partition, highWatermark, lastStableOffset = highWatermark } of await cluster.admin.admin.offsets(name))
    await expect.poll(() => localStartOf(cluster, name, partition), { interval: 20 }).toBeGreaterThanOrEqual(Number(lastStableOffset))
}

export interface Sent {
  readonly value: string | null
  readonly key?: string
  readonly timestamp?: number
  readonly partition?: number
}

export async function produce(
  tm: Tidemark,
  name: string,
  records: readonly (Sent | string)[],
  options: ProducerOptions = {},
): Promise<void> {
  await using producer = tm.producer(options)
  await Promise.all(records.map((record) => producer.send(name, typeof record === 'string' ? { value: record } : record)))
}

/** Values that start with their number, and have `bytes` characters. */
export function padded(count: number, bytes: number, first = 0): string[] {
  return Array.from({ length: count }, (_, at) => `${first + at}`.padEnd(bytes, '.'))
}

/** All committed records with their position and content, sorted by partition and offset. */
export async function contentOf(tm: Tidemark, name: string) {
  await using consumer = tm.consumer(topic(name, { key: 'bytes', value: 'bytes' }), { start: 'earliest', end: 'now' })
  const records = await Array.fromAsync(consumer, ({ partition, offset, key, value, timestamp, headers }) => ({
    partition,
    offset: Number(offset),
    key: key?.toString(),
    value: value?.toString(),
    timestamp,
    headers: [...headers].map(String),
  }))
  return records.sort((a, b) => a.partition - b.partition || a.offset - b.offset)
}

export async function earliestOf(tm: Tidemark, name: string): Promise<number> {
  return Number((await tm.admin.offsets(name))[0]?.earliest)
}

/** Waits until the metadata and all stable records are archived, and no restored partition depends on its source. Without `topics`, also for a restore point. */
export async function untilArchived({ admin }: Deployment, topics?: readonly string[]): Promise<void> {
  const waiting = async (): Promise<string[]> => {
    const status = await admin.admin.archive.status(topics && { topics })
    const isDone = ({ progress, endOffset, borrowedBytes }: PartitionArchiveStatus): boolean =>
      progress !== undefined && !progress.loading && progress.stableOffset <= endOffset && borrowedBytes === 0
    const behind = status.topics.filter(({ enabled, partitions }) => enabled && !partitions.every(isDone))
    const point = topics === undefined && status.point?.pending !== false ? [`restore point: ${status.point?.error?.message}`] : []
    return [...behind.map(({ name }) => name), ...(status.metadata?.pending === false ? [] : ['metadata']), ...point]
  }
  await expect.poll(waiting, { interval: 20 }).toEqual([])
}
