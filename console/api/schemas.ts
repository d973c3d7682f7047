/** Reads the built-in schema registry. */
import type { SubjectVersion } from '../../schemas/registry-api.ts'
import { call, CallError } from './call.ts'

async function read<T>(path: string, signal: AbortSignal): Promise<T> {
  const { status, body } = await call('Schemas', 'callRegistry', { method: 'GET', path }, { signal })
  const result = JSON.parse(body)
  if (status === 200) return result
  throw new CallError(status === 404 ? 'UNKNOWN_SCHEMA' : Number(status) < 500 ? 'INVALID_REQUEST' : 'REGISTRY_UNAVAILABLE', result.message)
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
