/** Writes YAML, and explains the errors of the YAML parser. */
import { DUMP_SCHEMA, type DumpOptions, dump, intCoreTag, SCALAR_STYLE, visit, type YAMLException } from 'js-yaml'

export const QUOTE_HINT = 'put a value that starts with * or @ in quotes'

const INTEGER = DUMP_SCHEMA.lookupScalarTag(intCoreTag.tagName) ?? intCoreTag
const SCHEMA = DUMP_SCHEMA.withTags({
  ...INTEGER,
  identify: (value) => typeof value === 'bigint' || INTEGER.identify(value),
  represent: String,
})

/** `escape` replaces the characters that the output must not contain with escape sequences. It must keep newlines. */
export function toYaml(value: unknown, escape: (text: string) => string, restyle?: DumpOptions['transform']): string {
  const text = dump(value, {
    schema: SCHEMA,
    noRefs: true,
    skipInvalid: true,
    lineWidth: -1,
    quoteStyle: 'double',
    flowBracketPadding: true,
    maxOutputLength: Number.MAX_SAFE_INTEGER,
    transform(documents) {
      // YAML allows escape sequences only in double quotes.
      visit(documents, (node) => {
        if (node.kind === 'scalar' && escape(node.value) !== node.value) node.style = SCALAR_STYLE.DOUBLE_QUOTED
      })
      restyle?.(documents)
    },
  })
  return escape(text)
}

/** The cause of a syntax error, with a hint. It quotes nothing from the file, which may contain secrets. */
export function explainSyntaxError({ reason, mark }: YAMLException): string {
  const cause = reason.replace(/(: | "| !<).*/s, '')
  const lines = mark?.buffer.split('\n', mark.line + 1) ?? []
  const hint = hintFor(cause, lines.at(-1) ?? '', lines.at(-2) ?? '')
  return hint === undefined ? cause : `${cause}; ${hint}`
}

/** The parser notices some mistakes only in the next line. */
function hintFor(cause: string, line: string, previous: string): string | undefined {
  if (cause === 'deficient indentation') return 'indent this line more than its key, even if it only closes a bracket'
  if (/\btag\b/.test(cause)) return 'put text that starts with ! in quotes'
  if ((previous + line).includes('\u00a0')) return 'this line or the previous one contains a no-break space: replace it with a space'
  if (line.startsWith('```')) return 'remove the Markdown code fence'
  if ([previous, line].some((text) => /^\s*\/[/*]/.test(text))) return 'a comment starts with #, also in a JSON file'
  if (/[:,[-] *[*@]/.test(line)) return QUOTE_HINT
  return line.includes('${') ? 'the line contains a ${...} placeholder, which is not expanded' : undefined
}
