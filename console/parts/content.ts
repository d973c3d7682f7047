/** Formats and searches record keys, values and headers. */
import { base64Of, bytesFrom } from '../api/base64.ts'
import type { Content, Message } from '../api/records.ts'
import { indentJson, isJson } from './json.ts'

/** Maximum number of value bytes displayed. Rendering more would freeze the browser. */
export const SHOWN_MAX = 100_000

export function bytesOf({ kind, text }: Content): Uint8Array {
  return kind === 'binary' ? bytesFrom(text) : new TextEncoder().encode(text)
}

export function sizeOf({ kind, text }: Content): number {
  if (kind === 'binary') return Math.floor((text.replace(/=+$/, '').length * 3) / 4)
  return new TextEncoder().encode(text).length
}

const SHORT = 240

/** A truncated preview for a row of a list. */
export function shortOf({ kind, text }: Content): string {
  if (kind === 'none') return 'null'
  if (kind === 'binary') return `0x${hexOf(text.slice(0, 64))}…`
  // A schema id or a small integer is valid UTF-8, but not printable.
  if (text.startsWith('\0')) return shortOf({ kind: 'binary', text: base64Of(bytesOf({ kind, text: text.slice(0, 48) })) })
  return text.length > SHORT ? `${text.slice(0, SHORT)}…` : text
}

function hexOf(base64: string): string {
  return Array.from(atob(base64), (letter) => letter.charCodeAt(0).toString(16).padStart(2, '0')).join('')
}

export type ValueFormat = 'JSON' | 'Text' | 'Hex'

/**
 * Renders a key or a value as indented JSON, plain text or a hex dump. `isTruncated` means that `content` is only the beginning of the
 * value.
 */
export function textOf(content: Content, format: ValueFormat, isTruncated = false): string {
  // Dump only a quarter of the display limit, because a hex dump is about five times as long as its input.
  if (format === 'Hex') return dump(bytesOf(content).subarray(0, SHOWN_MAX / 4))
  const text = textual(content)
  return format === 'JSON' && isJson(text, isTruncated) ? indentJson(text, SHOWN_MAX) : text
}

/** A hex dump with 16 bytes per line: offset, hex values and ASCII. */
function dump(bytes: Uint8Array): string {
  const lines: string[] = []
  for (let at = 0; at < bytes.length; at += 16) {
    const part = [...bytes.subarray(at, at + 16)]
    const hex = part.map((byte) => byte.toString(16).padStart(2, '0')).join(' ')
    const letters = part.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('')
    lines.push(`${at.toString(16).padStart(8, '0')}  ${hex.padEnd(47)}  ${letters}`)
  }
  return lines.join('\n')
}

/** Splits text into blocks of whole lines, about 5,000 characters each, so that the browser can lay out only the visible blocks. */
export function piecesOf(text: string): readonly string[] {
  return text.match(/[^]{1,5000}[^\n]*\n?/g) ?? []
}

/** Case-insensitive search in the key, the value and the headers. */
export function contains({ key, value, headers }: Message, searchText: string): boolean {
  const text = searchText.toLowerCase()
  const has = (content: Content): boolean => textual(content).toLowerCase().includes(text)
  return has(key) || has(value) || headers.some(([name, content]) => name.toLowerCase().includes(text) || has(content))
}

function textual(content: Content): string {
  return content.kind === 'binary' ? new TextDecoder().decode(bytesOf(content)) : content.text
}
