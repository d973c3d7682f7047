/** Shows the progress of a command on standard error. */
import { printable } from '../../protocol/text/printable.ts'
import { note } from './output.ts'

/** A progress bar, shown only on a terminal. */
export interface Progress {
  update(count: number): void
  stop(): void
}

export async function startProgress(label: string, total: number, format: (count: number) => string = String): Promise<Progress> {
  if (!process.stderr.isTTY) return { update() {}, stop() {} }
  const { default: cliProgress } = await import('cli-progress')
  const bar = new cliProgress.SingleBar(
    {
      format: `${label} {bar} {percentage}% {value}/{total} {eta_formatted}`,
      formatValue: (value, _options, type) => (type === 'value' || type === 'total' ? format(value) : String(value)),
      hideCursor: true,
      stream: process.stderr,
    },
    cliProgress.Presets.shades_classic,
  )
  bar.start(total, 0)
  return { update: (count) => bar.update(count), stop: () => bar.stop() }
}

/** Describes work whose total is not known. */
export interface StatusLine {
  update(text: string): void
  /** Prints a permanent message, unless one with this key was printed before. */
  noteOnce(key: string, text: string): void
  stop(): void
}

/** The interval between status lines if standard error is not a terminal. */
const LOG_INTERVAL_MS = 10_000

/** On a terminal, each update replaces the last one. Otherwise, updates are printed as lines at a low rate. */
export function startStatusLine(): StatusLine {
  const { stderr } = process
  const keys = new Set<string>()
  let printedMs = Number.NEGATIVE_INFINITY
  const clear = (): void => {
    if (stderr.isTTY) stderr.write('\r\u001b[K')
  }
  return {
    update(text) {
      clear()
      if (stderr.isTTY) stderr.write(printable(text).slice(0, (stderr.columns || 80) - 1))
      else if (performance.now() - printedMs >= LOG_INTERVAL_MS) {
        printedMs = performance.now()
        note(text)
      }
    },
    noteOnce(key, text) {
      if (keys.has(key)) return
      keys.add(key)
      clear()
      note(text)
    },
    stop: clear,
  }
}
