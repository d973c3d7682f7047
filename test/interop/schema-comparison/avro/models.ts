/** Generates valid schemas as graphs, in which all uses of a named type share one node. */
import { type Chance, pick } from '../../../support/random.ts'

export interface FieldModel {
  name: string
  type: Model
  aliases?: unknown
  default?: unknown
  order?: string
}

export interface Model {
  type: string
  /** The full name. */
  name?: string
  fields?: FieldModel[]
  branches?: Model[]
  items?: Model
  values?: Model
  symbols?: string[]
  [attribute: string]: unknown
}

export const PRIMITIVES: readonly string[] = ['null', 'boolean', 'int', 'long', 'float', 'double', 'bytes', 'string']
const FIELD_NAMES = ['a', 'a', 'b', 'b', 'c', 'price', 'string', 'valueOf', 'constructor']
const TIMES = [
  'date',
  'date',
  ...['time', 'timestamp', 'local-timestamp'].flatMap((kind) => ['millis', 'micros', 'nanos'].map((unit) => `${kind}-${unit}`)),
]
const DEFAULTS: Readonly<Record<string, unknown>> = {
  null: null,
  boolean: true,
  int: -7,
  long: 2 ** 40,
  float: 1.5,
  double: 0.1,
  bytes: 'ÿ',
  string: 'ü // /*',
}

export class Models {
  readonly chance: Chance
  readonly #namespaces: readonly string[]
  readonly #hasUnusualNames: boolean
  readonly #named: Model[] = []
  #count = 0

  constructor(chance: Chance) {
    this.chance = chance
    this.#hasUnusualNames = chance() < 0.2
    this.#namespaces = chance() < 0.3 ? [''] : ['orders.', 'users.', this.#hasUnusualNames ? 'shop.bücher.' : 'a.b.']
  }

  name(): string {
    return `${pick(this.chance, this.#namespaces)}T${++this.#count}`
  }

  root(): Model {
    const root = this.chance() < 0.7 ? this.#record(3) : this.any(3)
    // Afterwards, new types share no node with this schema, which an evolution must not modify.
    this.#named.length = 0
    return root
  }

  any(depth: number): Model {
    return depth > 0 && this.chance() < 0.35 ? this.#union(depth) : this.branch(depth)
  }

  branch(depth: number): Model {
    const leaves: (() => Model)[] = [
      () => ({ type: pick(this.chance, PRIMITIVES) }),
      () => ({ type: pick(this.chance, PRIMITIVES) }),
      () => this.#logical(),
      () =>
        pick(this.chance, [
          ...this.#named,
          this.#enum(),
          { type: 'fixed', name: this.name(), size: pick(this.chance, [0, 1, 1, 1, 1, 2, 2, 2, 2, 5]) },
        ]),
    ]
    const containers: (() => Model)[] = [
      () => this.#record(depth - 1),
      () => (this.chance() < 0.5 ? { type: 'array', items: this.any(depth - 1) } : { type: 'map', values: this.any(depth - 1) }),
    ]
    const model = pick(this.chance, depth > 0 ? [...leaves, ...containers] : leaves)()
    if (model.name !== undefined) this.#named.push(model)
    return model
  }

  field(name: string, type: Model): FieldModel {
    return this.chance() < 0.5 ? { name, type } : { name, type, default: defaultOf(type) }
  }

  #some<T>(create: () => T, keyOf: (item: T) => unknown = (item) => item): T[] {
    const items = Array.from({ length: pick(this.chance, [1, 2, 3, 4]) }, create)
    return [...new Map(items.map((item) => [keyOf(item), item])).values()]
  }

  #record(depth: number): Model {
    const names = this.#some(() => pick(this.chance, this.#hasUnusualNames ? [...FIELD_NAMES, 'größe', '数量'] : FIELD_NAMES))
    const fields = this.chance() < 0.03 ? [] : names.map((name) => this.field(name, this.any(depth)))
    const record = { type: 'record', name: this.name(), fields }
    if (this.chance() < 0.08) fields.push(this.field('next', { type: 'union', branches: [{ type: 'null' }, record] }))
    return record
  }

  #enum(): Model {
    const symbols = this.#some(() =>
      pick(this.chance, this.#hasUnusualNames ? ['A', 'GRÜN', 'valueOf', '__proto__'] : ['A', 'B', 'C', 'NaN']),
    )
    return { type: 'enum', name: this.name(), symbols, default: this.chance() < 0.3 ? symbols[0] : undefined }
  }

  #union(depth: number): Model {
    const branches = this.#some(
      () => this.branch(depth - 1),
      (branch) => branch.name ?? branch.type,
    )
    if (this.chance() < 0.25) {
      // Two events with the same fields, and often the same short name.
      const event = this.#record(0)
      const name = event.name?.includes('.') && this.chance() < 0.6 ? `other.${event.name}` : this.name()
      branches.push(event, { ...event, name, fields: event.fields?.map((field) => ({ ...field })) ?? [] })
    }
    return { type: 'union', branches }
  }

  /** Some of these are invalid, and must be ignored. */
  #logical(): Model {
    const { chance } = this
    const fixed = (...sizes: number[]): Model => ({ type: 'fixed', name: this.name(), size: pick(chance, sizes) })
    const decimal = {
      logicalType: 'decimal',
      precision: pick(chance, [2, 9, 9, 10, 38, 38, 0, undefined]),
      scale: pick(chance, [undefined, 0, 1, 2, 2, 2, 4, -1, '2']),
    }
    return pick<Model>(chance, [
      { type: 'long', logicalType: pick(chance, TIMES) },
      { type: 'long', logicalType: pick(chance, TIMES) },
      { type: 'int', logicalType: pick(chance, TIMES.slice(0, 4)) },
      { type: 'bytes', logicalType: 'decimal', precision: 9, scale: 2 },
      { ...pick(chance, [{ type: 'bytes' }, fixed(1, 4, 16)]), ...decimal },
      { type: 'bytes', logicalType: 'big-decimal' },
      { ...fixed(12, 16), logicalType: pick(chance, ['uuid', 'duration']) },
      { type: pick(chance, PRIMITIVES), logicalType: pick(chance, ['uuid', 'duration', 'big-decimal', 'date', 'unknown']) },
    ])
  }
}

function defaultOf({ type, fields, branches, symbols, size }: Model): unknown {
  if (branches !== undefined) return defaultOf(branches[0] as Model)
  if (fields !== undefined) return Object.fromEntries(fields.map((field) => [field.name, defaultOf(field.type)]))
  return { ...DEFAULTS, array: [], map: {}, enum: symbols?.[0], fixed: '\u0001'.repeat(Number(size ?? 0)) }[type]
}

export function nodesOf(root: Model): Model[] {
  const nodes = new Set([root])
  for (const { fields = [], branches = [], items, values } of nodes)
    for (const child of [...fields.map(({ type }) => type), ...branches, items, values]) if (child !== undefined) nodes.add(child)
  return [...nodes]
}
