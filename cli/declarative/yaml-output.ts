/** Formats an exported configuration. The text is ASCII, because Windows PowerShell re-encodes redirected output with a legacy code page. */
import { Document, isMap, Scalar, visit } from 'yaml'
import type { ExportedConfiguration } from '../../client/index.ts'

export function formatYaml({ configuration, omitted }: ExportedConfiguration): string {
  const document = new Document(configuration, { aliasDuplicateObjects: false, compat: 'yaml-1.1' })
  visit(document, {
    Scalar(_key, node) {
      if (typeof node.value === 'string' && /[^ -~]|^<<$/.test(node.value)) node.type = Scalar.QUOTE_DOUBLE
    },
    Map(key, node) {
      const isReference = isMap(node) && node.items.length === 1 && typeof node.get('env') === 'string'
      if (typeof key === 'number' || isReference) node.flow = true
    },
  })
  const comments = omitted.map((text) => `# Omitted: ${text.replaceAll(/[^ -~]/g, '?')}\n`).join('')
  const text = document.toString({ lineWidth: 0, doubleQuotedAsJSON: true })
  return comments + text.replaceAll(/[^\n -~]/gu, (character) => escapeOf(character.codePointAt(0) ?? 0))
}

export function formatJson({ configuration }: ExportedConfiguration, indent: number): string {
  return `${JSON.stringify(configuration, null, indent).replaceAll(/[^\n -~]/g, (unit) => escapeOf(unit.charCodeAt(0)))}\n`
}

function escapeOf(code: number): string {
  return code > 0xffff ? `\\U${code.toString(16).padStart(8, '0')}` : `\\u${code.toString(16).padStart(4, '0')}`
}
