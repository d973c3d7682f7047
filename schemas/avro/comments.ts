/** Reduces a schema file to JSON. Java's parser allows comments, and some editors add a byte order mark. */
import { withoutBom } from '../exact-json.ts'

/** A missing terminator also matches, so that the scan takes linear time. */
const TOKENS = /"(?:[^"\\]|\\.)*"?|(\/\/[^\r\n]*|\/\*.*?\*\/)|\/\*.*/gs

/** Comments become spaces, so that the position of a syntax error is that in the file. */
export function withoutComments(text: string): string {
  return withoutBom(text).replace(TOKENS, (token, comment?: string) => comment?.replace(/[^\r\n]/g, ' ') ?? token)
}
