/** Parses the properties files of Kafka clients, and JAAS entries. Errors never quote the input, which contains secrets. */
import { isUtf8 } from 'node:buffer'
import { getProperties } from 'properties-file'
import { decodeText, markOf } from '../../protocol/text/text-files.ts'

/** The settings that only librdkafka has, and those that only the Java client has. */
const LIBRDKAFKA_SETTING =
  /^[ \t]*(sasl\.(username|password|mechanisms)|ssl\.(ca|certificate|key)\.(location|pem)|metadata\.broker\.list)\b/m
const JAVA_SETTING = /^[ \t]*(sasl\.jaas\.config|ssl\.truststore\.)/m

/** The lines in which a backslash is an ordinary character for librdkafka. Those of the first kind mean nothing to the Java client. */
const LIBRDKAFKA_LINE = /^[ \t]*(sasl\.(username|password)|ssl\.(ca|certificate|key)\.location)\b.*/gm
const CREDENTIAL_LINE = /^[ \t]*[\w.]+\.(username|password|location)\b.*/gm

/** Values are trimmed, as Kafka does. A file that is not Unicode is read as ISO 8859-1, which is Java's default. */
export function parseProperties(bytes: Buffer): Map<string, string> {
  const isUnicode = isUtf8(bytes) || markOf(bytes) !== undefined
  const text = decodeText(isUnicode ? bytes : Buffer.from(bytes.toString('latin1')), 'the file')
  const literal = LIBRDKAFKA_SETTING.test(text) && !JAVA_SETTING.test(text) ? CREDENTIAL_LINE : LIBRDKAFKA_LINE
  try {
    const properties = getProperties(text.replaceAll(literal, (line) => line.replaceAll('\\', '\\\\')))
    return new Map(Object.entries(properties).map(([name, value]) => [name, value.trim()]))
  } catch {
    throw new Error('a \\u escape needs four hexadecimal digits; write \\\\ for a backslash')
  }
}

const ESCAPES: Readonly<Record<string, string>> = { t: '\t', n: '\n', r: '\r', f: '\f' }

/** A comment, or an option with a quoted or bare value. */
const JAAS_OPTION = /\/\*.*?\*\/|\/\/[^\n]*|([\w.]+)\s*=\s*(?:(["'])((?:\\.|(?!\2)[^\\])*)\2|([\p{L}\d_$.-]+)(?=[\s;]|$))/gsu

/** Returns the options of the login module in `sasl.jaas.config`. */
export function parseJaasOptions(entry: string): Map<string, string> {
  const options = new Map<string, string>()
  for (const [, name, , quoted = '', bare] of entry.matchAll(JAAS_OPTION))
    if (name !== undefined) options.set(name, bare ?? quoted.replaceAll(/\\(.)/gs, (_, code: string) => ESCAPES[code] ?? code))
  if (!/^\s*[\w.$]+\s+\w+\s*;?\s*$/.test(entry.replaceAll(JAAS_OPTION, '')))
    throw new Error('sasl.jaas.config must have the form: MODULE required username="USER" password="PASSWORD";')
  return options
}
