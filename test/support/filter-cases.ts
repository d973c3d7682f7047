/** The test cases of the filter language. Every way of reading a topic must select the same records and reject the same filters. */

export interface FilterRecord {
  readonly key: Buffer | null
  readonly value: Buffer | null
  readonly headers: readonly (readonly [name: string, value: Buffer | null])[]
}

type Content = string | Buffer | null

function record(key: Content, value: Content, ...headers: (readonly [string, Content])[]): FilterRecord {
  const bytesOf = (content: Content): Buffer | null => (typeof content === 'string' ? Buffer.from(content) : content)
  return { key: bytesOf(key), value: bytesOf(value), headers: headers.map(([name, content]) => [name, bytesOf(content)]) }
}

export const RECORDS = {
  berlin: record('c1', '{"city":"Berlin","total":19.90,"paid":true,"tags":["new","eu"],"id":1541815603606036481}', ['type', 'order.paid']),
  vienna: record('c2', '{"city":"Wien","total":9,"paid":false,"tags":[],"id":1541815603606036482}', ['type', 'order.created']),
  nested: record('c12', '{"city":null,"total":"19.90","customer":{"city":"Berlin"},"items":[{"sku":"A7"}]}', ['type', 'refund']),
  repeated: record('c3', 'an error occurred', ['type', 'audit'], ['type', 'order.paid'], ['x.y', '1']),
  noKey: record(null, '[1,2]', ['type', null]),
  tombstone: record('c1', null),
  empty: record('', '', ['type', '']),
  binary: record(Buffer.from([0xff, 0x63]), Buffer.from([0, 0xc3, ...Buffer.from('error'), 0xfe]), ['type', Buffer.from([0x80])]),
  unicode: record('größe-😀', '{"city":"K\\u00f6ln","名前":"東京"}', ['größe', 'groß']),
  symbols: record('a&b+c%20d,e=f#g?h', '{"query":"x=1&y=2 + 3%"}'),
  bom: record('bom', '\ufeff{"city":"Berlin"}'),
  dotted: record('d1', '{"log.level":"warn","labels":{"app.kubernetes.io/name":"shop"},"items":[{"sku":"B1"},{"sku":"B2","n":2.0}]}'),
  schemaId: record('s|1', Buffer.concat([Buffer.from([0, 0, 0, 0, 7]), Buffer.from('{"log":{"level":"debug"}}')])),
  // Values above 1 MiB are scanned instead of parsed.
  large: record('large', `{"pad":"${'x'.repeat(1_100_000)}","city":"Berlin","tags":["eu"],"id":1541815603606036481,"total":1.99e1}`),
} satisfies Record<string, FilterRecord>

export type RecordName = keyof typeof RECORDS

export const RECORD_NAMES = Object.keys(RECORDS) as readonly RecordName[]

export interface FilterCase {
  readonly filter: readonly string[]
  /** The matching records, in the order of `RECORDS`. */
  readonly matches: readonly RecordName[]
  /** Marks the cases whose conditions are easily damaged in transit. Expensive tests run only these. */
  readonly isFragile?: boolean
}

const allExcept = (...names: RecordName[]): RecordName[] => RECORD_NAMES.filter((name) => !names.includes(name))

export const FILTER_CASES: readonly FilterCase[] = [
  { filter: ['key=c1'], matches: ['berlin', 'tombstone'] },
  { filter: ['key=C1'], matches: [] },
  { filter: ['key=*'], matches: allExcept('noKey') },
  { filter: ['key='], matches: ['empty'] },
  { filter: ['value=*'], matches: allExcept('tombstone') },
  { filter: ['value=*error*'], matches: ['repeated', 'binary'] },
  { filter: ['header.type=order.*'], matches: ['berlin', 'vienna', 'repeated'] },
  { filter: ['header.type=audit', 'header.x.y=1'], matches: ['repeated'] },
  { filter: ['header.type=*'], matches: ['berlin', 'vienna', 'nested', 'repeated', 'empty', 'binary'] },
  { filter: ['value.city=Berlin'], matches: ['berlin', 'bom', 'large'] },
  { filter: ['value=*"Berlin"}'], matches: ['bom'] },
  { filter: ['value.city=*'], matches: ['berlin', 'vienna', 'unicode', 'bom', 'large'] },
  { filter: ['value.customer.city=Berlin', 'value.items.0.sku=A7'], matches: ['nested'] },
  { filter: ['value.items.length=1'], matches: ['nested'] },
  { filter: ['value.log.level=*'], matches: ['dotted', 'schemaId'] },
  { filter: ['value.labels.app.kubernetes.io/name=shop', 'value.items.sku=B2', 'value.items.n=2'], matches: ['dotted'] },
  { filter: ['value.city=Wien|K*'], matches: ['vienna', 'unicode'], isFragile: true },
  { filter: ['value.total=9|19.9'], matches: ['berlin', 'vienna', 'large'] },
  { filter: ['key=s|*'], matches: ['schemaId'] },
  { filter: ['key=s*|2'], matches: [] },
  { filter: ['value.customer=*'], matches: [] },
  { filter: ['value.tags=eu'], matches: ['berlin', 'large'] },
  { filter: ['value.paid=false'], matches: ['vienna'] },
  { filter: ['value.total=19.9'], matches: ['berlin', 'large'] },
  { filter: ['value.total=*.90'], matches: ['berlin', 'nested'] },
  { filter: ['value.id=1541815603606036481'], matches: ['berlin', 'large'] },
  { filter: ['value.city=Berlin', 'header.type=order.*', 'value.city=Wien'], matches: ['berlin', 'vienna'], isFragile: true },
  { filter: ['key=größe-😀', 'header.größe=groß', 'value.city=Köln', 'value.名前=東*'], matches: ['unicode'], isFragile: true },
  { filter: ['key=a&b+c%20d,e=f#g?h', 'value.query=x=1&y=2 + 3%'], matches: ['symbols'], isFragile: true },
  { filter: ['key=a&b c d,e=f#g?h'], matches: [] },
  { filter: ['value.total>9', 'value.total<=19.9', 'value.city<C'], matches: ['berlin', 'large'], isFragile: true },
  { filter: ['value.id>1541815603606036481'], matches: ['vienna'] },
  { filter: ['key>=c12', 'key<c3'], matches: ['vienna', 'nested'] },
]

export interface InvalidFilter {
  readonly filter: readonly string[]
  /** A part of the error message. */
  readonly error: string
  /** True if earlier versions accepted the filter, so that a stored webhook may have it. */
  readonly wasValid?: boolean
}

const FIELDS = 'expected header.NAME=…, key=…, value=… or value.FIELD=…'
const OPERATOR = 'the operators are =, <, <=, > and >='

export const INVALID_FILTERS: readonly InvalidFilter[] = [
  { filter: ['key=c1', 'headers.type=paid'], error: `invalid filter condition "headers.type=paid": ${FIELDS}` },
  ...['type=paid', 'key', 'total>5', 'key = c1', 'key!=c1', ' key=c1', 'header.=x'].map((text) => ({
    filter: [text],
    error: FIELDS,
  })),
  ...['value.total >= 5', 'value.total<>5', 'value.city!=Berlin', 'value.city = Berlin', 'key= c1'].map((text) => ({
    filter: [text],
    error: OPERATOR,
  })),
  { filter: Array.from({ length: 51 }, () => 'key=a'), error: 'the filter has 51 conditions, at most 50 are allowed' },
  { filter: [`key=${'a'.repeat(997)}`], error: 'has 1001 characters, at most 1000 are allowed' },
  ...Object.entries({
    'key==c1': OPERATOR,
    'key=~c.*': OPERATOR,
    'value.total=>5': OPERATOR,
    'value.total>5 AND key=c1': OPERATOR,
    'key=c1 ': 'ends with white space',
    'key=c1,key=c2': 'pass each condition separately',
    'key=c1 AND value.total=9': 'pass each condition separately',
    'key=c1&header.type=paid': 'pass each condition separately',
    'value.*.city=Berlin': 'a field name cannot contain *',
    'value..city=Berlin': 'a field name is empty',
    'value.city.=Berlin': 'a field name is empty',
    'header. type=paid': 'starts or ends with white space',
    'value.items[0]=A7': 'write value.items.0',
    'value.city="Berlin"': 'without quotes',
    'value.city=(Berlin|Wien)': 'without parentheses',
  }).map(([text, error]) => ({ filter: [text], error, wasValid: true })),
]
