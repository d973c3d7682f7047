/**
 * The invariants of restore points, checked whenever the store changes.
 *
 * - There was an instant at which each partition had committed exactly the records below the point's offset.
 * - While a point is in the store, so are its manifests and their objects. A timed-out upload can arrive after its point has expired,
 *   which no node can prevent. Such a point must be deleted again.
 */
import { parsePointKey, partitionFolder, pointFolder, pointManifestFolder } from '../../broker/archive/layout.ts'
import { type PointPartition, RestorePoint } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { between, type Chance, streamOf } from '../support/random.ts'
import type { SimCluster } from './cluster.ts'
import type { SimBucket, StoreRequest } from './object-store.ts'
import { must } from './oracles.ts'

/** The size of the header of a manifest, page or point. */
export const HEADER_BYTES = 10

/** A copy is taken up to this long after a point, so that it can have a part of the next one and of the sweeps. */
const COPY_DELAY_MAX_MS = 1000

export interface Point {
  readonly key: string
  readonly timeMs: number
  /** The manifests and objects that the point needs. */
  readonly needs: ReadonlySet<string>
  offsetOf(topic: string, partition: number): number
}

/** The store at one instant, and its newest point. */
export interface StoreCopy {
  readonly objects: SimBucket['objects']
  readonly point: Point
}

/** Verifies a partition's manifest for a point, and returns the keys that it needs. */
export type VerifyManifest = (key: string, partition: PointPartition) => readonly string[]

export class PointChecks {
  readonly #cluster: SimCluster
  readonly #verify: VerifyManifest
  readonly #chance: Chance
  /** The points in the store, by key. */
  readonly #points = new Map<string, Point>()
  /** When each point first arrived, by key, including deleted points. */
  readonly #arrivals = new Map<string, number>()
  #onPoint: (point: Point) => void = () => {}

  constructor(cluster: SimCluster, verify: VerifyManifest) {
    this.#cluster = cluster
    this.#verify = verify
    this.#chance = streamOf(cluster.seed, 'copies')
  }

  /** The points in the store, oldest first. */
  get all(): Point[] {
    return this.#pointsOf(this.#cluster.image.clusterId)
  }

  /** Called after a request has taken effect. */
  changed({ method, key }: StoreRequest): void {
    if (parsePointKey(key) !== undefined && !key.includes('/topics/')) {
      if (method === 'put') this.#onPoint(this.#add(key))
      else if (method === 'delete') this.#points.delete(key)
    } else if (method === 'delete')
      for (const point of this.#points.values()) must(!point.needs.has(key), () => `${key} is deleted, but ${point.key} needs it`)
  }

  /** Copies the store soon after a random one of the future points that `accepts`. The result returns the copy, if there is one yet. */
  copyAtRandom(accepts: (point: Point) => boolean): () => StoreCopy | undefined {
    const { bucket, time } = this.#cluster
    let copy: StoreCopy | undefined
    let count = 0
    // There is no image while all nodes are down.
    const { clusterId } = this.#cluster.image
    const take = (): void => {
      copy = { objects: new Map(bucket.objects), point: this.#pointsOf(clusterId).at(-1) as Point }
    }
    this.#onPoint = (point) => {
      if (!accepts(point) || this.#chance() * ++count >= 1) return
      take()
      time.after(between(this.#chance, 0, COPY_DELAY_MAX_MS), take)
    }
    return () => copy
  }

  #pointsOf(clusterId: string): Point[] {
    return this.#cluster.bucket.keysIn(pointFolder(clusterId)).map((key) => this.#points.get(key) ?? this.#add(key))
  }

  #add(key: string): Point {
    const cluster = this.#cluster
    const { objects } = cluster.bucket
    const { partitions } = RestorePoint.decode(objects.get(key)?.content.subarray(HEADER_BYTES) ?? Buffer.alloc(0))
    if (!cluster.oracles.acceptsLoss) this.#checkInstant(key, partitions)
    if (!this.#arrivals.has(key)) this.#arrivals.set(key, cluster.time.nowMs)
    const needs = (this.#hasExpired(key) ? [] : partitions).flatMap((one) => {
      const folder = pointManifestFolder(partitionFolder(key.slice(0, key.indexOf('/')), one.topicId, one.partition))
      return one.endOffset === 0 ? [] : this.#verify(folder + one.manifest, one)
    })
    const missing = needs.find((one) => !objects.has(one))
    must(missing === undefined, `${key} needs the missing object ${missing}`)
    const offsetOf = (topic: string, partition: number): number => {
      const topicId = cluster.image.topics.get(topic)?.topicId
      return partitions.find((one) => one.topicId === topicId && one.partition === partition)?.endOffset ?? 0
    }
    const point = { key, timeMs: parsePointKey(key)?.timeMs ?? 0, needs: new Set(needs), offsetOf }
    this.#points.set(key, point)
    return point
  }

  /** Whether a later point of the same cluster arrived at least `archive.kept` ago. */
  #hasExpired(key: string): boolean {
    const { time, archiveKeptMs } = this.#cluster
    const folder = key.slice(0, key.lastIndexOf('/'))
    return this.#arrivals.entries().some(([other, atMs]) => other.startsWith(folder) && other > key && time.nowMs - atMs >= archiveKeptMs)
  }

  #checkInstant(key: string, cuts: readonly PointPartition[]): void {
    const { image, oracles } = this.#cluster
    // A partition that the point omits must have been empty.
    const spans = [...image.topics.values()].flatMap(({ name, topicId, partitions }) =>
      partitions.map((_, partition) => {
        const offset = cuts.find((one) => one.topicId === topicId && one.partition === partition)?.endOffset ?? 0
        const [from, until] = [oracles.whenCommitted(topicId, partition, offset), oracles.whenCommitted(topicId, partition, offset + 1)]
        must(Number.isFinite(from), `${key} ends ${name}-${partition} at ${offset}, which is not committed`)
        return { place: `${name}-${partition}@${offset}`, from, until }
      }),
    )
    const last = spans.toSorted((a, b) => b.from - a.from)[0]
    const passed = spans.find(({ until }) => until < (last?.from ?? 0))
    must(passed === undefined, `${key} is not one instant: it omits ${passed?.place}, which was committed before its end ${last?.place}`)
  }
}
