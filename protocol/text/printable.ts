/**
 * Makes untrusted text (names, client ids, keys, messages) safe to print in a terminal or a log, by escaping control characters and
 * bidirectional overrides.
 */

const UNSAFE_CHARACTERS = /[\p{Cc}\p{Cs}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu

const SHORT_ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

/** Escapes control characters, line breaks and bidirectional overrides in JSON style, except for the characters in `kept`. */
export function printable(text: string, kept = ''): string {
  return text.replace(UNSAFE_CHARACTERS, (character) =>
    kept.includes(character) ? character : (SHORT_ESCAPES[character] ?? `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`),
  )
}
