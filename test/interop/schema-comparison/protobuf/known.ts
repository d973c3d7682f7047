/** The differences in acceptance that docs/streams/schema-interoperability.md lists. */

/** protoc's errors for schemas that the registry accepts. */
const TOLERATED: Readonly<Record<string, readonly RegExp[]>> = {
  'an undeclared custom option is accepted': [/^Option "\(undeclared\)" unknown/],
  'an option that does not apply is accepted': [
    /declares support for enum aliases but no enum values share/,
    /^jstype is only allowed on/,
    /^\[lazy = true\] can only be specified/,
    /^Field option packed is not allowed under editions/,
    /^Features are only valid under editions/,
    /^Message fields can't specify implicit presence/,
    /^Implicit presence fields can't specify defaults/,
  ],
  'a name that is reserved twice, or similar enum names, are accepted': [
    /is reserved multiple times/,
    /^Enum name \w+ has the same name as/,
  ],
  "a map's enum that does not start at 0 is accepted": [/^Enum value in map must define 0/],
}

export function knownAcceptance(text: string, errors: readonly string[]): string | undefined {
  if (errors.at(-1) === 'Expected type name.' && /(oneof|extend) \w+ \{[^}]*;;/.test(text)) return 'an extra semicolon is accepted'
  const reasons = errors.map((error) => Object.keys(TOLERATED).find((reason) => TOLERATED[reason]?.some((pattern) => pattern.test(error))))
  return reasons.includes(undefined) ? undefined : reasons[0]
}

export function knownRefusal(text: string, error: string): string | undefined {
  if (/extensions \d+ \[/.test(text) && error.includes('options on ranges')) return 'options on extension ranges are refused'
  if (/oneof \w+ \{ group \w+ =/.test(text) && error.includes('groups are supported only')) return 'a group in a oneof is refused'
  if (/group \w+ = \d+ \{ map</.test(text) && error.includes("illegal token 'map'")) return 'a map in a group is refused'
  return undefined
}
