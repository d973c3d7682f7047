/**
 * The ids that applications choose for their jobs. Such an id is an alias for a generated one (`job-ids.ts`), and its *qualified* form is
 * `j~TOPIC~GROUP~id~ESCAPED_ID`. Pure.
 *
 * The job's token consists of its time, a random number and the beginning of the id's hash. A queue can therefore rebuild it from the claim
 * that it stores for the id.
 */
import { hash } from 'node:crypto'
import type { Random } from '../../runtime/runtime.ts'
import { TidemarkError } from '../errors.ts'
import { escapeText, formatToken, isDelayedToken, parseJobId, queueNamed, queuePrefix, timeOfToken, unescapeText } from './job-ids.ts'

export const CUSTOM_ID_BYTES_MAX = 256

/** The maximum number of ids in one `ReserveJobIds` request. */
export const RESERVED_IDS_MAX = 10_000

const QUALIFIED = /^j~([\w.-]{1,249})~([\w.-]{1,2988})~id~([\w.-]{1,768})$/
const NONCE_BYTES = 4
const TOKEN_DIGEST_BYTES = 5

interface QueueRef {
  readonly topic: string
  readonly group: string
}

export interface CustomRef extends QueueRef {
  readonly customId: string
}

/** What a token adds to the hash of its id. */
export interface TokenParts {
  readonly timeMs: number
  readonly isDelayed: boolean
  readonly nonce: number
}

/** Throws `INVALID_REQUEST` unless a job may have this id. */
export function checkCustomId(id: unknown): string {
  const problem = problemOf(id)
  if (problem === undefined) return id as string
  throw new TidemarkError('INVALID_REQUEST', `the id of a job ${problem}`, { outcome: 'failed' })
}

function problemOf(id: unknown): string | undefined {
  if (typeof id !== 'string') return `must be a string, but is ${id === null ? 'null' : `of type ${typeof id}`}`
  if (id === '') return 'is empty'
  if (Buffer.byteLength(id) > CUSTOM_ID_BYTES_MAX) return `has ${Buffer.byteLength(id)} bytes, at most ${CUSTOM_ID_BYTES_MAX} are allowed`
  if (!id.isWellFormed()) return 'is not valid Unicode'
  return id.startsWith('j~') ? 'cannot begin with j~, which marks the ids that add returns' : undefined
}

export function formatCustomId(queue: QueueRef, customId: string): string {
  return `${queuePrefix(queue)}~id~${escapeText(customId)}`
}

/** Undefined unless `id` is a qualified custom id. */
export function parseCustomId(id: unknown): CustomRef | undefined {
  const [, topic, group = '', escaped = ''] = (typeof id === 'string' && QUALIFIED.exec(id)) || []
  if (topic === undefined) return undefined
  const [queue, customId] = [queueNamed(topic, group), unescapeText(escaped)]
  return queue !== undefined && problemOf(customId) === undefined ? { ...queue, customId: customId as string } : undefined
}

/** The queue of a generated or a qualified id. Throws `INVALID_REQUEST` for anything else. */
export function queueRefOf(id: unknown): QueueRef & { readonly partition?: number } {
  return parseCustomId(id) ?? parseJobId(id)
}

/** Qualifies `id` if it is a custom id of `queue`. Throws `INVALID_REQUEST` if it is no id. */
export function qualifiedId(queue: QueueRef, id: unknown): string {
  if (typeof id === 'string' && !id.startsWith('j~')) return formatCustomId(queue, checkCustomId(id))
  queueRefOf(id)
  return id as string
}

export function digestOfId(customId: string): Buffer {
  // A pooled buffer is several times cheaper than the one that `hash` would allocate.
  return Buffer.from(hash('sha256', customId, 'binary'), 'binary')
}

export function newCustomToken(random: Random, customId: string, timeMs: number, isDelayed: boolean): string {
  return customToken(digestOfId(customId), { timeMs, isDelayed, nonce: Math.floor(random.float() * 2 ** 32) })
}

/** `digest` must begin with the hash of the id. */
export function customToken(digest: Buffer, { timeMs, isDelayed, nonce }: TokenParts): string {
  const digits = Buffer.allocUnsafe(NONCE_BYTES + TOKEN_DIGEST_BYTES)
  digest.copy(digits, digits.writeUInt32LE(nonce))
  return formatToken(isDelayed ? 'delayed' : 'transactional', timeMs, digits.toString('base64url'))
}

/** Undefined unless the token belongs to the id with this hash. */
export function partsOfToken(digest: Buffer, token: string): TokenParts | undefined {
  const digits = Buffer.from(token.slice(-12), 'base64url')
  const parts = {
    timeMs: timeOfToken(token),
    isDelayed: isDelayedToken(token),
    nonce: digits.length < NONCE_BYTES ? 0 : digits.readUInt32LE(),
  }
  return customToken(digest, parts) === token ? parts : undefined
}
