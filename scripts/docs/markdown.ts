/** Markdown building blocks for the generated pages. */

/** Joins blocks into a page, and omits empty ones. */
export function page(...blocks: readonly string[]): string {
  return `${blocks.filter((block) => block !== '').join('\n\n')}\n`
}

/** The sentence that marks a page as generated, which exempts it from the word limits. */
export function generatedFrom(source: string): string {
  return `This page is generated from ${source} by \`scripts/gen-docs.ts\`.`
}

/** Formats a table without its empty columns. Returns an empty string if there are no rows. */
export function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  if (rows.length === 0) return ''
  const line = (cells: readonly string[]): string => {
    const used = cells.filter((_, column) => rows.some((row) => row[column] !== ''))
    return `| ${used.map((cell) => cell.replaceAll(/\s*\n\s*/g, ' ').replaceAll('|', '\\|')).join(' | ')} |`
  }
  return [head, head.map(() => '---'), ...rows].map(line).join('\n')
}

export function code(text: string): string {
  return text.includes('`') ? `\`\` ${text} \`\`` : `\`${text}\``
}

export function codeBlock(language: string, text: string): string {
  return `\`\`\`${language}\n${text}\n\`\`\``
}

/** Links to a heading, whose anchor is derived as GitHub does. */
export function link(text: string, heading: string, file = ''): string {
  return `[${text}](${file}#${heading
    .toLowerCase()
    .replaceAll(/[^\w -]/g, '')
    .replaceAll(' ', '-')})`
}

/** Escapes the characters outside code spans that Markdown would read as emphasis or HTML. */
export function escaped(text: string): string {
  return text.replaceAll(/`[^`]*`|[*<\\]/g, (match) => (match.length > 1 ? match : `\\${match}`))
}

export function sentence(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1) + (/[^.]$/.test(text) ? '.' : '')
}
