/** Refuses to read a record that the migration rules of an external registry would convert to the reader's version. */
import type { SchemaSource } from '../../schemas/format.ts'
import { loadFormat } from '../../schemas/formats.ts'
import type { SchemaId } from '../../schemas/framing.ts'
import type { RegistrySchema, SubjectVersion } from '../../schemas/registry-api.ts'
import { type RegistryClient, subjectPath } from '../../schemas/registry-client.ts'
import { checkRules, type RuleOptions, rulesOf } from '../../schemas/rules.ts'
import { LoadingCache } from './loading-cache.ts'

export class MigrationCheck {
  readonly #registry: RegistryClient
  readonly #subject: string
  readonly #ignores: RuleOptions['ignores']
  readonly #versions: LoadingCache<number, SubjectVersion>

  constructor(registry: RegistryClient, subject: string, ignores: RuleOptions['ignores']) {
    this.#registry = registry
    this.#subject = subject
    this.#ignores = ignores
    this.#versions = new LoadingCache((version) => registry.call('GET', `${subjectPath(subject)}/versions/${version}?deleted=true`))
  }

  /** A version's rules convert between it and its predecessor. A reader that is not registered could be on either side of any rule. */
  async check(reader: SchemaSource, id: SchemaId, writer: RegistrySchema): Promise<void> {
    if (writer.schema === reader.text) return
    const versions: SubjectVersion[] = []
    for (const version of await this.#registry.versionsOf(this.#subject)) versions.push(await this.#versions.get(version))
    if ([writer, ...versions].every((one) => rulesOf(one, 'UPGRADE').length + rulesOf(one, 'DOWNGRADE').length === 0)) return
    const isReader = await equivalenceTo(reader)
    if (isReader(writer)) return
    const ignores = this.#ignores
    const from = versions.findLast((one) => one.id === id || one.guid === id)?.version
    if (from === undefined) return checkRules(writer, 'the schema', { mode: 'DOWNGRADE', ignores })
    const to = versions.findLast(isReader)?.version
    for (const one of versions) {
      const isUpgrade = one.version > from
      if (to === undefined || (isUpgrade ? one.version <= to : one.version > to))
        checkRules(one, `version ${one.version} of subject '${this.#subject}'`, { mode: isUpgrade ? 'UPGRADE' : 'DOWNGRADE', ignores })
    }
  }
}

async function equivalenceTo(reader: SchemaSource): Promise<(other: RegistrySchema) => boolean> {
  const format = await loadFormat(reader.type)
  const normalize = (text: string): string => {
    try {
      return format.prepare({ ...reader, text }).normalized
    } catch {
      // Another version can have another format, or need other references.
      return text
    }
  }
  const own = normalize(reader.text)
  return ({ schema }) => normalize(schema) === own
}
