/** Compares generated patterns with the regular expressions of Java and Python. */
import { jsonFormat } from '../../../../schemas/json/format.ts'
import type { Report } from '../contract.ts'
import { Choices } from './choices.ts'
import { attempt, type Peers } from './peers.ts'

const words = (text: string): string[] => text.split(/\s+/)
const ESCAPES = words(String.raw`a b A 1 é 😀 \- \' \_ \. \\ \] \[ \# \< \d \w \W \s \n \a \e \x41 \x{1F600} \u0061 \U0001F600 \040 \Q.]\E
  \p{L} \pL \p{Lu} \p{IsLatin} \p{IsAlphabetic} \p{Alnum} \p{Punct} \p{Digit} \p{XDigit} \p{Space} \p{Blank} \p{Graph} \p{Print} \p{Cntrl}`)
const ATOMS = [...ESCAPES, ...words(String.raw`. . } ] \P{Alnum} (a|b) (?:\-|1) (?=a) (?<!b)a (?P<x>.)(?P=x) (?<y>.)\k<y> (^a) (a$)`)]
const UNSUPPORTED = words(String.raw`\h \R \G a++ (?>a) [a-z&&[^b]] [a[b]] [[:alpha:]] []a] \p{InGreek} (?x) [\P{Alnum}]`)
const CHARACTERS = Array.from("aaabbAzZp1é😀-'_.\\[]{}#<~` \t\n\x07\x1b")

export async function comparePattern(seed: number, peers: Peers, report: Report): Promise<void> {
  const choices = new Choices(seed)
  const members = () => choices.list(1, 3, () => choices.pick([...ESCAPES, 'a-z', '\\w-.', '$', '(', '{'])).join('')
  const atom = () => (choices.oneIn(3) ? `[${choices.pick(['', '', '^'])}${members()}${choices.pick(['', '-'])}]` : choices.pick(ATOMS))
  const body = choices.list(1, 2, () => atom() + choices.pick(['', '', '+', '*', '?', '+?', '{1,2}', '{,2}'])).join('')
  const unsupported = choices.oneIn(20) ? choices.pick(UNSUPPORTED) : ''
  const start = choices.pick(['', '', '', '(?i)', '(?s)', '(?m)', '(?is)', '^(?i)']) + choices.pick(['', '^', '\\A'])
  const pattern = start + unsupported + body + choices.pick(['', '$', '\\z', '\\Z'])
  const values = choices.list(40, 40, () => choices.list(0, 3, () => choices.pick(CHARACTERS)).join(''))
  const encode = attempt(() => jsonFormat.jsonEncoder({ type: 'JSON', text: JSON.stringify({ pattern }), dependencies: [] }))
  const expected = (await peers.match(pattern, values)).filter((verdicts) => verdicts !== undefined)
  // A mixture of both syntaxes has no meaning to compare with.
  if (expected.length === 0) return
  if (encode === undefined) {
    if (unsupported === '') report.differ(seed, `the pattern ${pattern} is refused`)
    else report.known('a pattern without a translation is refused')
    return
  }
  for (const [at, value] of values.entries()) {
    const isMatch = attempt(() => encode(JSON.stringify(value))) !== undefined
    if (expected.some((verdicts) => verdicts[at] === isMatch)) report.agree(isMatch ? 'pattern matches' : 'pattern does not match')
    else if (!isMatch && value.endsWith('\n') && /\$(\)|$)|\\Z/.test(pattern))
      report.known('$ and \\Z do not match before a final line feed')
    else if (isMatch && /(^|\n)$/.test(value) && /^\(\?m\)\^/.test(pattern)) report.known('with (?m), ^ matches on an empty last line')
    else return report.differ(seed, `the pattern ${pattern} ${isMatch ? 'matches' : 'does not match'} ${JSON.stringify(value)}`)
  }
}
