/** The files that a schema can import without a reference, because clients have them built in and do not register them. */
import type { DescFile } from '@bufbuild/protobuf'
import * as pb from '@bufbuild/protobuf/wkt'

export const META_FILE = 'confluent/meta.proto'

const WELL_KNOWN_FILES = [
  pb.file_google_protobuf_any,
  pb.file_google_protobuf_api,
  pb.file_google_protobuf_cpp_features,
  pb.file_google_protobuf_descriptor,
  pb.file_google_protobuf_duration,
  pb.file_google_protobuf_empty,
  pb.file_google_protobuf_field_mask,
  pb.file_google_protobuf_go_features,
  pb.file_google_protobuf_java_features,
  pb.file_google_protobuf_source_context,
  pb.file_google_protobuf_struct,
  pb.file_google_protobuf_timestamp,
  pb.file_google_protobuf_type,
  pb.file_google_protobuf_wrappers,
]

/** Declares a message whose fields are numbered from 1. */
function message(name: string, fields: string, rest = ''): string {
  return `message ${name} { ${fields
    .split(', ')
    .map((field, at) => `${field} = ${at + 1};`)
    .join(' ')} ${rest} }`
}

/** Declares an enum whose values are numbered from 0. */
function enumeration(name: string, values: string): string {
  return `enum ${name} { ${values
    .split(' ')
    .map((value, at) => `${value} = ${at};`)
    .join(' ')} }`
}

const GOOGLE_TYPES = {
  calendar_period: enumeration('CalendarPeriod', 'CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR'),
  color: `import "google/protobuf/wrappers.proto";
    ${message('Color', 'float red, float green, float blue, google.protobuf.FloatValue alpha')}`,
  date: message('Date', 'int32 year, int32 month, int32 day'),
  datetime: `import "google/protobuf/duration.proto";
    ${message(
      'DateTime',
      'int32 year, int32 month, int32 day, int32 hours, int32 minutes, int32 seconds, int32 nanos',
      'oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }',
    )}
    ${message('TimeZone', 'string id, string version')}`,
  dayofweek: enumeration('DayOfWeek', 'DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY'),
  decimal: message('Decimal', 'string value'),
  expr: message('Expr', 'string expression, string title, string description, string location'),
  fraction: message('Fraction', 'int64 numerator, int64 denominator'),
  interval: `import "google/protobuf/timestamp.proto";
    ${message('Interval', 'google.protobuf.Timestamp start_time, google.protobuf.Timestamp end_time')}`,
  latlng: message('LatLng', 'double latitude, double longitude'),
  localized_text: message('LocalizedText', 'string text, string language_code'),
  money: message('Money', 'string currency_code, int64 units, int32 nanos'),
  month: enumeration('Month', 'MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER'),
  phone_number: `message PhoneNumber { oneof kind { string e164_number = 1; ShortCode short_code = 2; } string extension = 3;
    ${message('ShortCode', 'string region_code, string number')} }`,
  postal_address: message(
    'PostalAddress',
    'int32 revision, string region_code, string language_code, string postal_code, string sorting_code, string administrative_area, ' +
      'string locality, string sublocality, repeated string address_lines, repeated string recipients, string organization',
  ),
  quaternion: message('Quaternion', 'double x, double y, double z, double w'),
  timeofday: message('TimeOfDay', 'int32 hours, int32 minutes, int32 seconds, int32 nanos'),
}

const META = `package confluent; import "google/protobuf/descriptor.proto";
  ${message('Meta', 'string doc, map<string,string> params, repeated string tags, repeated Rule rules')}
  ${message('Rule', 'string name, string doc, string expr, string sql')}
  ${Object.entries({ File: 'file', Message: 'message', Field: 'field', Enum: 'enum', EnumValue: 'enum_value' })
    .map(([target, name]) => `extend google.protobuf.${target}Options { Meta ${name}_meta = 1088; }`)
    .join(' ')}`

const TEXTS = new Map([
  ...Object.entries(GOOGLE_TYPES).map(([name, text]) => [`google/type/${name}.proto`, `package google.type; ${text}`] as const),
  [META_FILE, META],
  ['confluent/type/variant.proto', `package confluent.type; ${message('Variant', 'bytes metadata, bytes value')}`],
  ['confluent/type/decimal.proto', `package confluent.type; ${message('Decimal', 'bytes value, uint32 precision, int32 scale')}`],
  // Some clients use this path.
  ['confluent/types/decimal.proto', 'import public "confluent/type/decimal.proto";'],
] as [string, string][])

/** Returns the descriptor of a well-known file, or the text of another built-in file. A reference can replace only the latter. */
export function builtInFile(name: string): DescFile | string | undefined {
  const text = TEXTS.get(name)
  return text === undefined ? WELL_KNOWN_FILES.find(({ proto }) => proto.name === name) : `syntax = "proto3"; ${text}`
}
