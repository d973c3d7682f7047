/** The changes that turn a schema into its next version. Some are incompatible, and some make it invalid. */
import { pick } from '../../../support/random.ts'
import { type FieldModel, type Model, type Models, PRIMITIVES } from './models.ts'

/** Whether it applies to a node, and how it modifies that node. */
type Change = readonly [(node: Model) => unknown, (node: Model, models: Models) => unknown]

const { assign } = Object
const isNamed = ({ name }: Model) => name
const hasFields = ({ fields }: Model) => fields?.length
const isUnion = ({ branches }: Model) => branches
const isEnum = ({ symbols }: Model) => symbols
const isPrimitive = ({ type }: Model) => PRIMITIVES.includes(type)
const isPrice = ({ type, precision, scale }: Model) => type === 'bytes' && precision === 9 && scale === 2
const ofField = (change: (field: FieldModel, models: Models, record: Model) => unknown): Change => [
  hasFields,
  (node, models) => change(pick(models.chance, node.fields ?? []), models, node),
]
const rename = (node: Model, models: Models) => assign(node, { name: models.name(), aliases: [node.name] })

/** Java reads the old bytes as the new type, which gives wrong values. tidemark must refuse these. */
export const UNIT_CHANGES: Readonly<Record<string, Change>> = {
  'change a decimal to a string': [isPrice, (node) => assign(node, { type: 'string', logicalType: undefined })],
  'change a decimal': [isPrice, (node, { chance }) => assign(node, pick(chance, [{ scale: 3 }, { logicalType: 'big-decimal' }]))],
  'change a time unit': [
    ({ type, logicalType }) => type === 'long' && logicalType === 'timestamp-millis',
    (node) => assign(node, { logicalType: 'timestamp-micros' }),
  ],
}

export const EVOLUTIONS: Readonly<Record<string, Change>> = {
  ...UNIT_CHANGES,
  'add a field': [({ fields }) => fields, (node, models) => node.fields?.unshift(models.field('added', models.any(2)))],
  'remove a field': [hasFields, (node) => node.fields?.shift()],
  'reorder fields': [hasFields, (node) => node.fields?.reverse()],
  'rename a field': ofField((field) => assign(field, { name: 'renamed', aliases: [field.name] })),
  'reuse the name of a field': ofField((field, models, record) => {
    record.fields?.push(models.field(field.name, field.type))
    assign(field, { name: 'renamed', aliases: [field.name] })
  }),
  'replace the type of a field': ofField((field, models) => assign(field, { type: models.any(1), default: undefined })),
  'make a field optional': ofField((field) =>
    assign(field, { type: { type: 'union', branches: [{ type: 'null' }, field.type] }, default: null }),
  ),
  'change a primitive': [isPrimitive, (node, { chance }) => assign(node, { type: pick(chance, PRIMITIVES) })],
  promote: [
    ({ type }) => /int|long|float|bytes|string/.test(type),
    (node, { chance }) =>
      assign(node, { type: { bytes: 'string', string: 'bytes' }[node.type] ?? pick(chance, ['long', 'float', 'double']) }),
  ],
  'rename a type': [isNamed, rename],
  'rename a branch': [({ branches }) => branches?.at(-1)?.name, (node, models) => rename(node.branches?.at(-1) as Model, models)],
  'reuse the name of a branch': [
    ({ branches }) => branches?.at(-1)?.name,
    ({ branches = [] }, models) => {
      branches.unshift({ ...(branches.at(-1) as Model) })
      rename(branches.at(-1) as Model, models)
    },
  ],
  'rename with a short alias': [isNamed, (node, models) => assign(node, { name: models.name(), aliases: [node.name?.split('.').at(-1)] })],
  'rename without an alias': [isNamed, (node, models) => assign(node, { name: models.name() })],
  'change a namespace': [({ name }) => name?.includes('.'), (node) => assign(node, { name: `moved.${node.name}` })],
  'add a branch': [isUnion, (node, models) => node.branches?.push(models.branch(1))],
  'remove a branch': [({ branches = [] }) => branches.length > 1, (node) => node.branches?.pop()],
  'reorder branches': [isUnion, (node) => node.branches?.reverse()],
  'add a symbol': [isEnum, (node) => node.symbols?.unshift('ADDED')],
  'change a size': [({ size }) => size, (node) => assign(node, { size: 3 })],
}

/** These test only which schemas are accepted. */
export const ODDITIES: Readonly<Record<string, Change>> = {
  'odd field': ofField((field, { chance }) =>
    assign(
      field,
      pick(chance, [
        ...['', '1a', 'a-b', 'a.b', 'a$', '_', 'é٣', '__proto__', 1].map((name) => ({ name })),
        { order: 'IGNORE' },
        { order: 'up' },
        { aliases: 'a' },
        { aliases: ['a b'] },
        { default: [[]] },
      ]),
    ),
  ),
  'odd type': [
    isNamed,
    (node, { chance }) =>
      assign(
        node,
        pick(chance, [...['a.1T', 'a.T-1', 'a.Ü', 'int', 'a.int'].map((name) => ({ name })), { aliases: [1] }, { aliases: ['a b'] }]),
      ),
  ],
  'odd namespace': [isNamed, (node, { chance }) => assign(node, { name: pick(chance, ['db-1.T', 'db.2024.T', 'Outer$.T', 'a"b.T']) })],
  'odd enum': [
    isEnum,
    (node, { chance }) =>
      assign(
        node,
        pick(chance, [...[[], ['A', 'A'], ['1'], [1], 'A'].map((symbols) => ({ symbols })), { default: 'X' }, { default: null }]),
      ),
  ],
  'odd size': [({ size }) => size, (node, { chance }) => assign(node, { size: pick(chance, [-1, 1.5, '1', undefined]) })],
  'repeated field': ofField((field, _models, record) => record.fields?.push(field)),
  'use before the definition': ofField((_field, _models, record) =>
    record.fields?.push(
      { name: 'use', type: { type: 'z.Later' } },
      { name: 'definition', type: { type: 'fixed', name: 'z.Later', size: 1 } },
    ),
  ),
  'empty union': [isUnion, (node) => assign(node, { branches: [] })],
  'incomplete type': [
    isPrimitive,
    (node, { chance }) => assign(node, { type: pick(chance, ['Missing', 'array', 'map', 'record', 'toString']) }),
  ],
}
