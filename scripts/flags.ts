/**
 * Parses the flags of a script. An invalid flag prints one line and exits with status 2, because a run of `NaN` seeds, for example, would
 * test nothing and still succeed.
 */
import { type ParseArgsConfig, parseArgs } from 'node:util'

export function flagsOf<Config extends ParseArgsConfig>(config: Config): ReturnType<typeof parseArgs<Config>> {
  try {
    return parseArgs(config)
  } catch (error) {
    return refuse((error as Error).message)
  }
}

export function countOf(flag: string, text: string, least = 0): number {
  const count = Number(text)
  return Number.isSafeInteger(count) && count >= least ? count : refuse(`--${flag} is a whole number, ${least} or more, not ${text}`)
}

/** Returns `words`, which may be empty. Exits if one of them is not in `known`. */
export function knownOf(what: string, words: readonly string[], known: readonly string[]): readonly string[] {
  const unknown = words.filter((word) => !known.includes(word))
  return unknown.length === 0 ? words : refuse(`no ${what} ${unknown.join(', ')}; there is ${known.join(', ')}`)
}

export function refuse(message: string): never {
  console.error(`error: ${message}`)
  process.exit(2)
}
