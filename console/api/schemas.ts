/** Reads and changes the built-in schema registry. */
import type { RegistrySchema, SubjectVersion } from '../../schemas/registry-api.ts'
import { call, CallError } from './call.ts'

const CODES: Readonly<Record<string, string>> = { 404: 'UNKNOWN_SCHEMA', 409: 'INCOMPATIBLE_SCHEMA' }

async function request<T>(method: string, path: string, content?: object, signal?: AbortSignal): Promise<T> {
  const { status, body } = await call('Schemas', 'callRegistry', { method, path, body: JSON.stringify(content) ?? '' }, { signal })
  const result = JSON.parse(body)
  if (status === 200) return result
  throw new CallError(CODES[status] ?? (Number(status) < 500 ? 'INVALID_REQUEST' : 'REGISTRY_UNAVAILABLE'), result.message)
}

function read<T>(path: string, signal: AbortSignal): Promise<T> {
  return request('GET', path, undefined, signal)
}

function unlessMissing(error: CallError): undefined {
  if (error.code !== 'UNKNOWN_SCHEMA') throw error
}

export async function listSubjects(signal: AbortSignal): Promise<readonly string[]> {
  return (await read<string[]>('/subjects', signal)).sort()
}

/** The version numbers in ascending order, without soft-deleted versions. */
export function listVersions(subject: string, signal: AbortSignal): Promise<readonly number[]> {
  return read(`/subjects/${encodeURIComponent(subject)}/versions`, signal)
}

export function readVersion(subject: string, version: string, signal: AbortSignal): Promise<SubjectVersion> {
  return read(`/subjects/${encodeURIComponent(subject)}/versions/${encodeURIComponent(version)}`, signal)
}

/** The subject's own compatibility level, or else the global one. */
export async function readLevel(subject: string, signal: AbortSignal): Promise<string> {
  const path = `/config/${encodeURIComponent(subject)}?defaultToGlobal=true`
  return (await read<{ readonly compatibilityLevel: string }>(path, signal)).compatibilityLevel
}

/** An empty level makes the subject follow the global one. */
export function setLevel(subject: string, compatibility: string): Promise<unknown> {
  const path = `/config/${encodeURIComponent(subject)}`
  return compatibility === '' ? request('DELETE', path).catch(unlessMissing) : request('PUT', path, { compatibility })
}

export function registerSchema(subject: string, schema: RegistrySchema): Promise<SubjectVersion> {
  return request('POST', `/subjects/${encodeURIComponent(subject)}/versions`, schema)
}

/** Returns the incompatibilities, or undefined if the subject has no version to compare with. */
export async function checkSchema(subject: string, schema: RegistrySchema): Promise<readonly string[] | undefined> {
  const path = `/subjects/${encodeURIComponent(subject)}/versions`
  const { messages } = await request<{ readonly messages: string[] }>('POST', `/compatibility${path}?verbose=true`, schema)
  return request('GET', path).then(() => messages, unlessMissing)
}
