/** Finds the subjects `TOPIC-key` and `TOPIC-value`. Their versions are fetched only when a record must be encoded. */
import { mapConcurrently } from '../runtime/concurrently.ts'
import { Lazy } from '../runtime/lazy.ts'
import type { SubjectVersion } from './registry-api.ts'
import { type RegistryClient, subjectPath } from './registry-client.ts'

/** How long a write that can proceed without the registry waits to learn whether its topic has subjects. */
export const SUBJECTS_WAIT_MS = 3000

const VERSIONS_MAX = 100

export type Version = Pick<SubjectVersion, 'id' | 'version' | 'schemaType'>

export interface Subject {
  readonly name: string
  readonly latest: Lazy<Version>
  /** The most recent versions, the newest first. */
  readonly versions: Lazy<readonly Version[]>
}

export type TopicSubjects = Readonly<Partial<Record<'key' | 'value', Subject | undefined>>>

/** Uses the list of subjects, because a request for a missing subject waits for the controller, and a denied one is audited. */
export async function findSubjects(registry: RegistryClient, topic: string): Promise<TopicSubjects> {
  const listed = await registry.call<string[]>('GET', `/subjects?subjectPrefix=${encodeURIComponent(topic)}-`)
  // In a context of an external registry, names start with that context.
  const names = new Set(listed.map((name) => name.replace(/^:\.[^:]*:/, '')))
  const [key, value] = [`${topic}-key`, `${topic}-value`].map((name) => (names.has(name) ? subjectOf(registry, name) : undefined))
  return { key, value }
}

function subjectOf(registry: RegistryClient, name: string): Subject {
  const path = `${subjectPath(name)}/versions`
  const read = async (number: number | 'latest'): Promise<Version> => {
    const { id, version, schemaType } = await registry.call<SubjectVersion>('GET', `${path}/${number}`)
    return { id, version, schemaType }
  }
  const readAll = async (): Promise<Version[]> => {
    const numbers = (await registry.call<number[]>('GET', path)).slice(-VERSIONS_MAX)
    const versions = await mapConcurrently(numbers, 8, read)
    return versions.sort((a, b) => b.version - a.version)
  }
  return { name, latest: new Lazy(() => read('latest')), versions: new Lazy(readAll) }
}
