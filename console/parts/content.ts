/** What a key, a value or a header looks like to a person. */
import { bytesFrom } from '../api/base64.ts'
import type { Content, Message } from '../api/records.ts'

/** So many bytes of a value are shown: a browser stands still over more. */
export const SHOWN_MAX = 100_000

export function bytesOf({ kind, text }: Content): Uint8Array {
  return kind === 'binary' ? bytesFrom(text) : new TextEncoder().encode(text)
}

export function sizeOf({ kind, text }: Content): number {
  if (kind === 'binary') return Math.floor((text.replace(/=+$/, '').length * 3) / 4)
  return new TextEncoder().encode(text).length
}

const SHORT = 240

/** The beginning, for a line in a list. */
export function shortOf({ kind, text }: Content): string {
  if (kind === 'none') return 'null'
  if (kind === 'binary') return `0x${hexOf(text.slice(0, 64))}…`
  return text.length > SHORT ? `${text.slice(0, SHORT)}…` : text
}

function hexOf(base64: string): string {
  return Array.from(atob(base64), (letter) => letter.charCodeAt(0).toString(16).padStart(2, '0')).join('')
}

export type Look = 'JSON' | 'Text' | 'Hex'

export function textOf(content: Content, look: Look): string {
  // A line for sixteen bytes is five times as long as they are.
  if (look === 'Hex') return dump(bytesOf(content).subarray(0, SHOWN_MAX / 4))
  const text = textual(content)
  return look === 'JSON' ? indented(text) : text
}

/** Beyond it lines begin no further to the right: somebody may have written nothing but brackets. */
const DEPTH_MAX = 40

/**
 * Lays JSON out without reading its values, so that every digit stays as it was written. It may end anywhere. What is no JSON stays as it is.
 */
export function indented(text: string): string {
  if (!/^\s*[[{]/.test(text)) return text
  let depth = 0
  const tokens = text.match(/"(?:[^"\\]|\\.)*"?|[{}[\],:]|[^\s{}[\],:"]+/g) ?? []
  if (hasAdjacentValues(tokens)) return text
  const line = (): string => `\n${'  '.repeat(Math.min(depth, DEPTH_MAX))}`
  return tokens
    .map((token, at) => {
      if (token === '{' || token === '[') {
        depth++
        return /^[}\]]/.test(tokens[at + 1] ?? '') ? token : token + line()
      }
      if (token === '}' || token === ']') {
        depth = Math.max(0, depth - 1)
        return /[{[]$/.test(tokens[at - 1] ?? '') ? token : line() + token
      }
      return token === ',' ? `,${line()}` : token === ':' ? ': ' : token
    })
    .join('')
}

/** JSON has punctuation between any two values. Formatting other text, such as `[INFO] 12 34`, would join them into `1234`. */
function hasAdjacentValues(tokens: readonly string[]): boolean {
  return tokens.some((token, at) => at > 0 && !/^[}\],:]/.test(token) && !/^[{[,:]/.test(tokens[at - 1] ?? ''))
}

/** Sixteen bytes a line: where they are, what they are, and what they are as letters. */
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

/** Whole lines, together so long or a little longer. The browser lays out only those in sight. */
export function piecesOf(text: string): readonly string[] {
  return text.match(/[^]{1,5000}.*\n?/g) ?? []
}

/** Whether the text is in the key, the value or a header, in capitals or not. */
export function contains({ key, value, headers }: Message, sought: string): boolean {
  const text = sought.toLowerCase()
  const has = (content: Content): boolean => textual(content).toLowerCase().includes(text)
  return has(key) || has(value) || headers.some(([name, content]) => name.toLowerCase().includes(text) || has(content))
}

function textual(content: Content): string {
  return content.kind === 'binary' ? new TextDecoder().decode(bytesOf(content)) : content.text
}
