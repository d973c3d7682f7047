/** Reads the keys and values of the `table` commands from arguments, files and standard input. */
import { TidemarkError } from '../../protocol/errors.ts'
import { RECORD_BYTES_MAX } from '../records/lines.ts'
import { readInput } from '../terminal/file-input.ts'
import { decodeFile } from '../records/text-input.ts'

export interface KeyFlags {
  readonly keyBase64?: boolean
}

export interface ValueFlags {
  readonly encoding?: string
  readonly file?: string
  readonly valueBase64?: boolean
}

export function keyOf(text: string, { keyBase64 }: KeyFlags): Buffer {
  return keyBase64 ? fromBase64(text, 'key') : Buffer.from(text)
}

/** The bytes of the value argument or of `--file`. They are never parsed, so JSON numbers keep all their digits. */
export async function readValue(text: string | undefined, { file, valueBase64, encoding }: ValueFlags): Promise<Buffer> {
  if (file === undefined) {
    if (text === undefined) throw new TidemarkError('USAGE', 'the value is missing: pass it as an argument, or use --file')
    return valueBase64 ? fromBase64(text, 'value') : Buffer.from(text)
  }
  if (text !== undefined || valueBase64)
    throw new TidemarkError('USAGE', `--file and ${valueBase64 ? '--value-base64' : 'a value argument'} cannot be combined`)
  const name = file === '-' ? 'standard input' : file
  const value = await readInput(file, name, RECORD_BYTES_MAX)
  if (value === undefined) throw new TidemarkError('USAGE', `${name} exceeds the maximum record size of ${RECORD_BYTES_MAX} bytes`)
  return decodeFile(value, name, encoding)
}

/** Decodes strictly, because `Buffer.from` skips invalid characters. Padding is optional. */
function fromBase64(text: string, part: 'key' | 'value'): Buffer {
  const bytes = Buffer.from(text, 'base64')
  const canonical = bytes.toString('base64')
  if (text === canonical || text === canonical.replace(/={1,2}$/, '')) return bytes
  throw new TidemarkError('USAGE', `the ${part} ${JSON.stringify(text.slice(0, 80))} is not valid base64`)
}
