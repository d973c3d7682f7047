/** Reads the commands from docs/start/migrating-from-kafka.md. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const PAGE = join(import.meta.dirname, '../../../../docs/start/migrating-from-kafka.md')

export class Page {
  readonly #text = readFileSync(PAGE, 'utf8')
  readonly #addresses: Readonly<Record<string, string>>

  /** `addresses` maps each example host in the migration guide to a local `host:port`. */
  constructor(addresses: Readonly<Record<string, string>>) {
    this.#addresses = addresses
  }

  /** The shell blocks below a heading, joined, with the example addresses replaced. */
  code(heading: string): string {
    const blocks = [...this.#section(heading).matchAll(/^ *```sh\n(.*?)^ *```$/gms)]
    if (blocks.length === 0) throw new Error(`the section "${heading}" of ${PAGE} has no sh block`)
    const code = blocks.map(([, block]) => block).join('')
    return code.replaceAll(/([\w.-]+):9092/g, (_, host: string) => {
      const address = this.#addresses[host]
      if (address === undefined) throw new Error(`the section "${heading}" of ${PAGE} uses the unknown host ${host}`)
      return address
    })
  }

  /** The text between a heading, given without its number, and the next heading of any level. */
  #section(heading: string): string {
    const section = this.#text.split(/^#{2,} (?:\d+\. )?/m).find((text) => text.startsWith(`${heading}\n`))
    if (section === undefined) throw new Error(`${PAGE} has no section "${heading}"`)
    return section
  }
}
