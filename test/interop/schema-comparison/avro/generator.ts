/** Generates a case: two versions of a schema, in random spellings and with references. */
import type { Dependency, SchemaSource } from '../../../../schemas/format.ts'
import { type Chance, pick, streamOf } from '../../../support/random.ts'
import { EVOLUTIONS, ODDITIES } from './changes.ts'
import { type Model, Models, nodesOf } from './models.ts'

export interface Version extends SchemaSource {
  /** The same schema without references and comments. */
  readonly standalone: string
}

export interface Case {
  readonly seed: number
  readonly change: string
  /** Whether the change affects one of two types that have the same short name, or a union of them. */
  readonly affectsNamesake: boolean
  readonly writer: Version
  readonly reader: Version
}

export function generate(seed: number): Case {
  const chance = streamOf(seed, 'avro')
  const models = new Models(chance)
  const before = models.root()
  const after = structuredClone(before)
  const nodes = nodesOf(after)
  const isOdd = chance() < 0.12
  const applicable = Object.entries(isOdd ? ODDITIES : EVOLUTIONS).filter(([, [applies]]) => nodes.some(applies))
  const [change, [applies, apply]] = pick(chance, applicable)
  const changed = pick(chance, nodes.filter(applies))
  const shortName = ({ name }: Model) => name?.split('.').at(-1)
  const hasNamesake = (node: Model) =>
    node.name !== undefined && nodes.some((other) => other !== node && shortName(other) === shortName(node))
  const affectsNamesake = (changed.branches ?? [changed]).some(hasNamesake)
  apply(changed, models)
  const [older, newer] = [versionOf(before, chance), versionOf(after, chance)]
  if (!isOdd && chance() < 0.04) {
    // The new version also references the old one, so both define the same names.
    const dependencies = [{ name: 'older', text: older.standalone }, ...newer.dependencies]
    return { seed, affectsNamesake, change: 'two versions', writer: older, reader: { ...newer, dependencies } }
  }
  const [writer, reader] = isOdd || chance() < 0.7 ? [older, newer] : [newer, older]
  return { seed, affectsNamesake, change, writer, reader }
}

function versionOf(root: Model, chance: Chance): Version {
  const referenced = chance() < 0.3 ? nodesOf(root).filter(({ name }) => name !== undefined && chance() < 0.4) : []
  const textOf = (model: Model, defined: Model[] = []) => JSON.stringify(spell(model, '', new Set(defined), chance))
  // Each reference is self-contained, so several can define the same type.
  const dependencies = referenced.map((model): Dependency => ({ name: model.name as string, text: textOf(model) }))
  const text = textOf(root, referenced.flatMap(nodesOf))
  return { type: 'AVRO', text: chance() < 0.05 ? `/* "a */\n// b\n${text}` : text, dependencies, standalone: textOf(root) }
}

function spell(model: Model, enclosing: string, defined: Set<Model>, chance: Chance): unknown {
  const { name, fields, branches, items, values } = model
  const namespace = name?.replace(/\.?[^.]*$/, '') ?? enclosing
  const nested = (child: Model | undefined) => child && spell(child, namespace, defined, chance)
  if (branches !== undefined) return branches.map(nested)
  if (name === undefined)
    return Object.keys(model).length === 1 && chance() < 0.8 ? model.type : { ...model, items: nested(items), values: nested(values) }
  const short = name.split('.').at(-1)
  const relative = namespace === enclosing && chance() < 0.5 ? short : name
  if (defined.has(model)) return relative
  defined.add(model)
  return {
    ...model,
    ...(chance() < 0.5 ? { name: relative } : { name: short, namespace }),
    doc: chance() < 0.1 ? 'See https://example.com/*' : undefined,
    fields: fields?.map((field) => ({ ...field, type: nested(field.type) })),
  }
}
