/** Formats an exported configuration. The text is ASCII, because Windows PowerShell re-encodes redirected output with a legacy code page. */
import { COLLECTION_STYLE, type Document, visit } from 'js-yaml'
import type { ExportedConfiguration } from '../../client/index.ts'
import { toYaml } from '../terminal/yaml-text.ts'

export function formatYaml({ configuration, omitted }: ExportedConfiguration): string {
  const comments = omitted.map((text) => `# Omitted: ${text.replaceAll(/[^ -~]/g, '?')}\n`).join('')
  const toAscii = (text: string): string => text.replaceAll(/[^\n -~]/gu, (character) => escapeOf(character.codePointAt(0) ?? 0))
  return comments + toYaml(configuration, toAscii, inlineSmallMappings)
}

/** Writes each item of a list, such as an ACL, and each `{ env: NAME }` on one line. */
function inlineSmallMappings(documents: Document[]): void {
  visit(documents, (node, { parent }) => {
    if (node.kind !== 'mapping') return
    const isReference = node.items.length === 1 && node.items.every(({ key }) => key.kind === 'scalar' && key.value === 'env')
    if (parent?.kind === 'sequence' || isReference) node.style = COLLECTION_STYLE.FLOW
  })
}

export function formatJson({ configuration }: ExportedConfiguration, indent: number): string {
  return `${JSON.stringify(configuration, null, indent).replaceAll(/[^\n -~]/g, (unit) => escapeOf(unit.charCodeAt(0)))}\n`
}

function escapeOf(code: number): string {
  return code > 0xffff ? `\\U${code.toString(16).padStart(8, '0')}` : `\\u${code.toString(16).padStart(4, '0')}`
}
