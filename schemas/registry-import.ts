/** Copies another registry into the built-in one. Every step is idempotent and no mode is changed, so an interrupted import can be repeated. */
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import { mapConcurrently } from '../runtime/concurrently.ts'
import type { SchemaReference, SubjectVersion } from './registry-api.ts'
import { type RegistryClient, subjectPath } from './registry-client.ts'

export interface ImportResult {
  readonly subjects: number
  /** The source's versions that the registry now has, including those of an earlier import. */
  readonly versions: number
  readonly failures: readonly string[]
}

interface Config {
  readonly compatibilityLevel?: string
  readonly normalize?: boolean
  readonly alias?: string
}

/** The errors that concern one schema or setting. Any other error ends the import. */
const REFUSALS: ReadonlySet<ErrorCode> = new Set(['INVALID_SCHEMA', 'INVALID_REQUEST'])

/** No registry caps a list of versions below this length, so a shorter one needs no request for a next page. */
const PAGE_LENGTH_MIN = 10

/** Apicurio Registry 2 cuts its list of subjects at this length by default, and has no further pages. */
const UNPAGED_SUBJECTS_MAX = 1000

export async function importRegistry(
  source: RegistryClient,
  target: RegistryClient,
  ignoresRules: boolean,
  onProgress: (text: string) => void = () => {},
): Promise<ImportResult> {
  const { stored, configs, failures } = await readRegistry(source, onProgress).catch((cause: unknown) => {
    const { code, message } = TidemarkError.from(cause)
    throw new TidemarkError(code, `cannot read the source registry: ${message}`, { cause })
  })
  const attempt = async (name: string, request: Promise<unknown>): Promise<boolean> => {
    try {
      await request
      return true
    } catch (error) {
      if (!TidemarkError.is(error) || !REFUSALS.has(error.code)) throw error
      failures.push(`${name}: ${error.message}`)
      return false
    }
  }
  const versions = referencesFirst(stored)
  const highestId = versions.reduce((highest, { id }) => Math.max(highest, id), 1)
  const imported: SubjectVersion[] = []
  for (const one of versions) {
    onProgress(`imported ${imported.length} of ${versions.length} versions`)
    const body = { ...one, ...(ignoresRules && { metadata: null, ruleSet: null }) }
    if (await attempt(nameOf(one), target.call('POST', `${subjectPath(one.subject)}/versions?importUpTo=${highestId}`, body)))
      imported.push(one)
  }
  for (const one of imported.filter(({ deleted }) => deleted).reverse())
    await attempt(`the deletion of ${nameOf(one)}`, target.find('DELETE', `${subjectPath(one.subject)}/versions/${one.version}`))
  for (const [path, { compatibilityLevel: compatibility, normalize, alias, ...rest } = {}] of configs) {
    const body = { ...(!ignoresRules && rest), compatibility, normalize, alias }
    if (JSON.stringify(body) !== '{}') await attempt(path, target.call('PUT', path, body))
  }
  return { subjects: stored.size, versions: imported.length, failures }
}

function nameOf({ subject, version, id }: SubjectVersion): string {
  return `${subject} version ${version} (id ${id})`
}

/**
 * Reads all pages of a list, because registries cap their responses without saying so. `path` has a query. A registry that ignores `offset`
 * repeats the first page.
 */
async function readList<Item>(read: (path: string) => Promise<Item[] | undefined>, path: string, pageLengthMin: number) {
  const items = new Set<Item>()
  for (let offset = 0; ;) {
    const page = (await read(offset === 0 ? path : `${path}&offset=${offset}`)) ?? []
    if (!Array.isArray(page)) throw new TidemarkError('REGISTRY_UNAVAILABLE', `the response to GET ${path.split('?')[0]} is not a list`)
    const known = items.size
    for (const item of page) items.add(item)
    if (items.size === known || page.length < pageLengthMin) return { items: [...items], isPaged: page.length !== offset }
    offset += page.length
  }
}

/** Returns the versions by subject, and the settings by path. */
async function readRegistry(source: RegistryClient, onProgress: (text: string) => void) {
  const { items: subjects, isPaged } = await readList((path) => source.call<string[]>('GET', path), '/subjects?deleted=true', 1)
  const failures: string[] = []
  if (!isPaged && subjects.length === UNPAGED_SUBJECTS_MAX)
    failures.push(`any further subjects: the source lists exactly ${subjects.length} and has no pages; raise its limit, or add a subject`)
  const stored = new Map<string, readonly SubjectVersion[]>()
  const configs = new Map([['/config', await source.find<Config>('GET', '/config')]])
  await mapConcurrently(subjects, 4, async (subject) => {
    onProgress(`read ${stored.size} of ${subjects.length} subjects`)
    stored.set(subject, await readVersions(source, subject))
    const path = `/config/${encodeURIComponent(subject)}`
    configs.set(path, await source.find<Config>('GET', path))
  })
  return { stored, configs, failures }
}

async function readVersions(source: RegistryClient, subject: string): Promise<SubjectVersion[]> {
  const path = `${subjectPath(subject)}/versions`
  const list = async (deleted: boolean): Promise<number[]> =>
    (await readList((page) => source.find<number[]>('GET', page), `${path}?deleted=${deleted}`, PAGE_LENGTH_MIN)).items
  // In this order, a version that is registered meanwhile is not mistaken for a deleted one.
  const [all, live] = [await list(true), new Set(await list(false))]
  const versions: SubjectVersion[] = []
  for (const version of all.sort((a, b) => a - b))
    versions.push({ ...(await source.call<SubjectVersion>('GET', `${path}/${version}?deleted=true`)), deleted: !live.has(version) })
  return versions
}

function referencesFirst(stored: ReadonlyMap<string, readonly SubjectVersion[]>): SubjectVersion[] {
  const ordered: SubjectVersion[] = []
  const visited = new Set<SubjectVersion>()
  const addReference = (reference: SchemaReference): SchemaReference => {
    const found = stored
      .get(reference.subject)
      ?.findLast(({ version, deleted }) => (reference.version < 0 ? !deleted : version === reference.version))
    if (found !== undefined) add(found)
    return { ...reference, version: found?.version ?? reference.version }
  }
  const add = (one: SubjectVersion): void => {
    if (visited.has(one)) return
    visited.add(one)
    const references = one.references?.map(addReference)
    ordered.push({ ...one, references })
  }
  for (const versions of stored.values()) versions.forEach(add)
  return ordered
}
