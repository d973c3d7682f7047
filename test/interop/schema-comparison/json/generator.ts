/** Generates two versions of a schema, and values. All use few names and numbers, so that values often reach the limits of a schema. */
import { type JsonObject, parseExact, sortedJson } from '../../../../schemas/exact-json.ts'
import type { SchemaSource } from '../../../../schemas/format.ts'
import { Choices } from './choices.ts'

const DRAFTS = [4, 6, 7, 2019, 2020, 2020]
const NAMES = ['a', 'a', 'a', 'b', 'b', 'ab', 'c', '__proto__', 'toString', 'é/~']
const TYPES = ['null', 'boolean', 'integer', 'number', 'string', 'array', 'object']
const PATTERNS = ['^a', 'b$', 'a', '^.$', '^[a-c]+$', '\\Aa\\-?b']
const NUMBERS = parseExact('[-1,0,0,0.5,1,1,2,3,19.99,9223372036854775807,9223372036854775808,0.50000000000000000001]') as unknown[]
const SCALARS = [null, null, true, false, '', 'a', 'a', 'b', 'ab', 'abc', '1', '😀', '\ud800', ...NUMBERS]
const MISTAKES = [
  { type: 'text' },
  { required: 'a' },
  { minLength: -1 },
  { multipleOf: 0 },
  { anyOf: [] },
  { not: 1 },
  { pattern: '(' },
  { enum: [] },
  { enum: [1, 1] },
]
const BASE = 'https://example.com/'

interface Context {
  readonly draft: number
  readonly depth: number
  readonly hasUnevaluated: boolean
  /** The possible targets of a `$ref`. None leads back to the current schema. */
  readonly targets: readonly string[]
  /** The references that may lead back, which only a property or an item can use. */
  readonly recursions: readonly JsonObject[]
  /** Counts the groups of keywords. The one at `changed` is dropped or generated differently. */
  readonly evolution: { count: number; readonly changed: number }
}

export function generateCase(seed: number): { versions: SchemaSource[]; values: string[] } {
  const choices = new Choices(seed).fork()
  const original = { count: 0, changed: -1 }
  const first = sourceOf(new Choices(seed), original)
  const second = sourceOf(new Choices(seed), { count: 0, changed: choices.below(original.count) })
  const respell = (text: string) => text.replace(/(?<=^|[[,:])\d(?=$|[\],}])/g, (digit) => digit + choices.pick(['', '', '', '.0', 'e0']))
  return { versions: [first, second], values: [...new Set(choices.list(30, 30, () => respell(JSON.stringify(value(choices, 2)))))] }
}

function value(choices: Choices, depth: number): unknown {
  if (depth === 0 || choices.oneIn(depth + 1)) return choices.pick(SCALARS)
  const inner = () => value(choices, depth - 1)
  return choices.oneIn(2) ? choices.list(0, 3, inner) : Object.fromEntries(choices.list(0, 3, () => [choices.pick(NAMES), inner()]))
}

function sourceOf(choices: Choices, evolution: Context['evolution']): SchemaSource {
  const draft = choices.pick(DRAFTS)
  const otherDraft = choices.oneIn(6) ? choices.pick(DRAFTS) : draft
  const layout = choices.pick(['single', 'single', 'definition', 'anchor', 'bundled', 'referenced', 'referenced'] as const)
  const isDynamic = draft > 7 && otherDraft === draft && choices.oneIn(4)
  const [anchor, recursion] =
    draft === 2019 ? [{ $recursiveAnchor: true }, { $recursiveRef: '#' }] : [{ $dynamicAnchor: 'node' }, { $dynamicRef: '#node' }]
  const hasUnevaluated = draft > 7 && otherDraft === draft && choices.oneIn(2)
  const context = { draft, depth: 1, hasUnevaluated, targets: [], recursions: [isDynamic ? recursion : { $ref: '#' }], evolution }
  const header = (own: number, name: string) => ({
    $schema:
      own > 7
        ? `https://json-schema.org/draft/${own}-${own === 2019 ? '09' : '12'}/schema`
        : `http://json-schema.org/draft-0${own}/schema#`,
    [own === 4 ? 'id' : '$id']: BASE + name,
    ...(isDynamic ? anchor : {}),
  })
  const [definitions, partDraft] = [draft > 7 ? '$defs' : 'definitions', layout === 'referenced' ? otherDraft : draft]
  const part = layout === 'single' ? {} : schema(choices, { ...context, draft: partDraft })
  const resource = {
    ...header(partDraft, 'part.json'),
    ...(partDraft > 7 && draft > 7 ? { $ref: '#/$defs/main', $defs: { main: part } } : part),
  }
  const { targets, defined } = {
    single: { targets: [], defined: {} },
    definition: { targets: [`#/${definitions}/x~1y%20z`], defined: { 'x/y z': part } },
    anchor: {
      targets: ['#part'],
      defined: { part: { ...part, ...(draft > 7 ? { $anchor: 'part' } : { [draft === 4 ? 'id' : '$id']: '#part' }) } },
    },
    bundled: { targets: ['part.json', `${BASE}part.json#`], defined: { resource } },
    referenced: { targets: ['part.json', `${BASE}part.json`], defined: {} },
  }[layout]
  const body = schema(choices, { ...context, depth: 2, targets })
  // Up to draft 7, a `$ref` at the root would hide the identifier.
  const root = { ...header(draft, 'root.json'), ...(draft <= 7 && '$ref' in body ? { allOf: [body] } : body), [definitions]: defined }
  const isUndeclared = draft === 7 && otherDraft === 7 && choices.oneIn(2)
  const text = JSON.stringify(choices.oneIn(100) ? { $ref: '#/missing' } : { ...root, ...(isUndeclared ? { $schema: undefined } : {}) })
  return { type: 'JSON', text, dependencies: layout === 'referenced' ? [{ name: `${BASE}part.json`, text: JSON.stringify(resource) }] : [] }
}

function schema(choices: Choices, context: Context): JsonObject {
  const { depth, evolution } = context
  const groups = choices.list(1, depth === 2 ? 3 : 2, () => {
    const isChanged = evolution.count++ === evolution.changed
    const own = choices.fork()
    const [kind, details] = [own.below(2 ** 20), own.fork(Number(isChanged))]
    const options = depth > 0 && !own.oneIn(3) ? applicators(details, context) : assertions(details, context)
    if (isChanged && details.oneIn(3)) return {}
    return details.oneIn(150) ? details.pick(MISTAKES) : (options[kind % options.length]?.() ?? {})
  })
  return Object.fromEntries(groups.flatMap((group) => Object.entries(group)))
}

function assertions(choices: Choices, { draft, targets }: Context): (() => object)[] {
  const distinct = (create: () => unknown) => [...new Map(choices.list(1, 3, create).map((each) => [sortedJson(each), each])).values()]
  const names = () => distinct(() => choices.pick(NAMES))
  const bound = (inclusive: string, exclusive: string) => () =>
    draft === 4
      ? { [inclusive]: choices.pick(NUMBERS), [exclusive]: choices.oneIn(2) }
      : { [choices.pick([inclusive, exclusive])]: choices.pick(NUMBERS) }
  return [
    () => ({ type: choices.pick(TYPES), nullable: choices.oneIn(4) || undefined }),
    () => ({ type: distinct(() => choices.pick(TYPES)) }),
    () => ({ enum: distinct(() => value(choices, choices.below(2))) }),
    () => ({ const: value(choices, choices.below(2)) }),
    bound('minimum', 'exclusiveMinimum'),
    bound('maximum', 'exclusiveMaximum'),
    () => ({ multipleOf: choices.pick([0.01, 0.5, 1, 2]) }),
    ...['Length', 'Items', 'Properties'].map((size) => () => ({ [choices.pick(['min', 'max']) + size]: choices.below(3) })),
    () => ({ pattern: choices.pick(PATTERNS) }),
    () => choices.pick([{ uniqueItems: true }, { uniqueItems: true }, { nullable: true }, { $async: true }, { format: 'email' }]),
    () => ({ required: names() }),
    () => ({ [draft > 7 && !choices.oneIn(4) ? 'dependentRequired' : 'dependencies']: { [choices.pick(NAMES)]: names() } }),
    ...(targets.length === 0 ? [] : Array.from({ length: 5 }, () => () => ({ $ref: choices.pick(targets) }))),
  ]
}

/**
 * Avoids the faults of jsonschema 4.26. Before 2020-12, it can crash on a boolean `items`. In 2019-09, it counts the matches of `contains` as
 * evaluated, but not those of a non-boolean `additionalProperties` or `unevaluatedProperties`.
 */
function applicators(choices: Choices, context: Context): (() => object)[] {
  const { draft, depth, hasUnevaluated, recursions } = context
  const isFaulty = draft === 2019 && hasUnevaluated
  const inner = () => schema(choices, { ...context, depth: depth - 1 })
  const recursive = () => (choices.oneIn(5) ? choices.pick(recursions) : inner())
  const member = () => (draft > 4 && choices.oneIn(5) ? choices.oneIn(2) : recursive())
  const rest = () => (isFaulty || choices.oneIn(2) ? choices.oneIn(5) : recursive())
  const optional = (create: () => unknown) => (choices.oneIn(2) ? create() : undefined)
  const map = (keys: readonly string[], create: () => unknown) =>
    Object.fromEntries(choices.list(1, 2, () => [choices.pick(keys), create()]))
  const count = () => (draft > 7 ? choices.below(3) : undefined)
  const [tuple, tail] = draft === 2020 ? ['prefixItems', 'items'] : ['items', 'additionalItems']
  const unevaluated = () => ({ unevaluatedProperties: rest(), unevaluatedItems: rest() })
  return [
    () => ({ properties: map(NAMES, member) }),
    () => ({ properties: map(NAMES, member), additionalProperties: rest() }),
    () => ({ patternProperties: map(PATTERNS, member), additionalProperties: optional(rest) }),
    () => ({ items: recursive() }),
    () => ({ [tuple]: choices.list(1, 2, member), [tail]: optional(rest) }),
    ...['allOf', 'anyOf', 'oneOf'].map((keyword) => () => ({ [keyword]: choices.list(1, 3, inner) })),
    () => ({ not: inner() }),
    () => ({ [draft > 7 ? 'dependentSchemas' : 'dependencies']: map(NAMES, inner) }),
    draft > 4 && (() => ({ propertyNames: member() })),
    draft > 4 && !isFaulty && (() => ({ contains: member(), minContains: optional(count), maxContains: optional(count) })),
    draft > 6 &&
      (() => Object.fromEntries(['if', 'then', 'else'].map((keyword) => [keyword, keyword === 'if' ? inner() : optional(inner)]))),
    ...Array.from({ length: hasUnevaluated ? 3 * depth : 0 }, () => unevaluated),
  ].filter((option) => option !== false)
}
