/** Parses Java properties files and JAAS entries. Errors never quote the input, which contains secrets. */
import { isUtf8 } from 'node:buffer'
import { decodeText, markOf } from '../../protocol/text-files.ts'

const ESCAPES: Readonly<Record<string, string>> = { t: '\t', n: '\n', r: '\r', f: '\f' }

/** A comment, which cannot be continued, or an entry with its continuation lines. */
const LOGICAL_LINE = /[#!][^\n]*|(?=\S)((?:\\[^]|[^\\\n])+)/g

/** Values are trimmed, as Kafka does. A file that is not Unicode is read as ISO 8859-1, which is Java's default. */
export function parseProperties(bytes: Buffer): Map<string, string> {
  const isUnicode = isUtf8(bytes) || markOf(bytes) !== undefined
  const text = decodeText(isUnicode ? bytes : Buffer.from(bytes.toString('latin1')), 'the file')
  const properties = new Map<string, string>()
  for (const [, line] of text.matchAll(LOGICAL_LINE)) {
    if (line === undefined) continue
    const [, key = '', value = ''] = /^((?:\\.|[^\\\s=:])*)\s*[=:]?(.*)$/s.exec(line.replaceAll(/\\\n[ \t\f]*/g, '')) ?? []
    properties.set(unescaped(key), unescaped(value).trim())
  }
  return properties
}

function unescaped(text: string): string {
  return text.replaceAll(/\\(u[\da-fA-F]{4}|.)/gs, (_, code: string) => {
    if (code === 'u') throw new Error('a \\u escape needs four hexadecimal digits; write \\\\ for a backslash')
    return code.length > 1 ? String.fromCharCode(Number.parseInt(code.slice(1), 16)) : (ESCAPES[code] ?? code)
  })
}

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
