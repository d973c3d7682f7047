/**
 * The keys in the object store. Pure.
 *
 * ```
 * <cluster id>/metadata/<metadata version>.snapshot
 * <cluster id>/points/<number>-<time>, with -requested if an operator has asked for it
 * <cluster id>/restored-from
 * <cluster id>/deleted/<topic id>
 * <cluster id>/diverged/<topic id> or <metadata version>.snapshot
 * <cluster id>/nodes/<node id>
 * <cluster id>/topics/<topic id>/<partition>/<base offset>-<leader epoch>-<random>.log or .page
 * <cluster id>/topics/<topic id>/<partition>/manifests/<leader epoch>-<number>
 * <cluster id>/topics/<topic id>/<partition>/points/<leader epoch>-<number of a point>
 * ```
 * Numbers are padded, so the largest name is the newest. A cluster writes and deletes only under its own id.
 */

const EPOCH_DIGITS = 10
const NUMBER_DIGITS = 16

const MANIFEST_NAME = /^(\d{10})-\d{16}$/
const PARTITION_OBJECT = /^(?:(?:manifests|points)\/(\d{10})-\d{16}|\d{16}-(\d{10})-[\da-f]+\.(?:log|page))$/

const POINT_KEY = /\/points\/(\d{16})-(\d{16})(-requested)?$/

/** The largest number or time of a restore point. It is a valid date, and a safe integer. */
export const POINT_NUMBER_MAX = 8e15

/** Identifies a restore point. Numbers have the order of the points' instants even if a clock has jumped. */
export interface PointName {
  readonly number: number
  readonly timeMs: number
  readonly isRequested: boolean
}

/** The number of the manifest that a restore writes before it creates the topic. */
export const RESTORE_MANIFEST_NUMBER = 0

export function snapshotFolder(clusterId: string): string {
  return `${clusterId}/metadata/`
}

export function snapshotKey(clusterId: string, version: number): string {
  return `${snapshotFolder(clusterId)}${padded(version, NUMBER_DIGITS)}.snapshot`
}

export function isSnapshotKey(key: string): boolean {
  return /\/\d{16}\.snapshot$/.test(key)
}

export function pointFolder(clusterId: string): string {
  return `${clusterId}/points/`
}

export function pointKey(clusterId: string, { number, timeMs, isRequested }: PointName): string {
  return `${pointFolder(clusterId)}${padded(number, NUMBER_DIGITS)}-${padded(timeMs, NUMBER_DIGITS)}${isRequested ? '-requested' : ''}`
}

/** Undefined for an object that tidemark did not write. */
export function parsePointKey(key: string): PointName | undefined {
  const [, number, time, requested] = POINT_KEY.exec(key) ?? []
  const point = { number: Number(number), timeMs: Number(time), isRequested: requested !== undefined }
  return Math.max(point.number, point.timeMs) < POINT_NUMBER_MAX ? point : undefined
}

/** The object in which a cluster notes the restore point from which it is restored. */
export function restoredFromKey(clusterId: string): string {
  return `${clusterId}/restored-from`
}

export function deletionFolder(clusterId: string): string {
  return `${clusterId}/deleted/`
}

export function divergedFolder(clusterId: string): string {
  return `${clusterId}/diverged/`
}

export function nodeKey(clusterId: string, nodeId: number): string {
  return `${clusterId}/nodes/${nodeId}`
}

export function topicsFolder(clusterId: string): string {
  return `${clusterId}/topics/`
}

export function topicFolder(clusterId: string, topicId: string): string {
  return `${topicsFolder(clusterId)}${topicId}/`
}

export function partitionFolder(clusterId: string, topicId: string, partition: number): string {
  return `${topicFolder(clusterId, topicId)}${partition}/`
}

/** The id of the topic under which a partition's object is stored. */
export function topicIdOfKey(key: string): string {
  return key.split('/')[2] ?? ''
}

export function manifestFolder(folder: string): string {
  return `${folder}manifests/`
}

export function pointManifestFolder(folder: string): string {
  return `${folder}points/`
}

export function manifestName(leaderEpoch: number, number: number): string {
  return `${padded(leaderEpoch, EPOCH_DIGITS)}-${padded(number, NUMBER_DIGITS)}`
}

/** The leader epoch in which a manifest was written. Undefined if `name` is not the name of a manifest. */
export function epochOfManifest(name: string): number | undefined {
  const [, epoch] = MANIFEST_NAME.exec(name) ?? []
  return epoch === undefined ? undefined : Number(epoch)
}

export function numberOfManifest(name: string): number {
  return Number(name.slice(-NUMBER_DIGITS))
}

export function isRestoreManifest(key: string): boolean {
  return key.endsWith(`-${padded(RESTORE_MANIFEST_NUMBER, NUMBER_DIGITS)}`)
}

export function objectName(kind: 'log' | 'page', baseOffset: number, leaderEpoch: number, random: Buffer): string {
  return `${padded(baseOffset, NUMBER_DIGITS)}-${padded(leaderEpoch, EPOCH_DIGITS)}-${random.toString('hex')}.${kind}`
}

/** The leader epoch in which an object in a partition's folder was written. Undefined for an object that tidemark did not write. */
export function epochOfKey(folder: string, key: string): number | undefined {
  const [, manifest, object] = PARTITION_OBJECT.exec(key.slice(folder.length)) ?? []
  const epoch = manifest ?? object
  return epoch === undefined ? undefined : Number(epoch)
}

/** The first offset in an object with records. Undefined for any other key. */
export function baseOffsetOfKey(folder: string, key: string): number | undefined {
  return key.endsWith('.log') && epochOfKey(folder, key) !== undefined ? Number.parseInt(key.slice(folder.length), 10) : undefined
}

/** Whether `key` has the form of an object with records. A manifest is input, and must not make a node copy other files. */
export function isRecordsKey(key: string): boolean {
  return /^[\w-]{22}\/topics\/[\w-]{22}\/\d+\/[\da-f-]+\.log$/.test(key)
}

function padded(number: number, digits: number): string {
  return String(number).padStart(digits, '0')
}
