/** The node's logger, built on pino. It writes JSON lines or human-readable text. */
import pino, { type DestinationStream, type Logger } from 'pino'
import { printable } from '../../protocol/text/printable.ts'
import { isError } from '../../runtime/identity.ts'
import type { Log } from '../../runtime/runtime.ts'
import type { LogLevel, NodeConfig } from '../config/node-config.ts'

/** Logs to standard error, leaving standard output to the command. `base` has fields for every line. */
export function createLog(config: Pick<NodeConfig, 'logLevel' | 'logFormat'>, isTerminal: boolean, base: object = {}): Log {
  const logger = createLogger(config, isTerminal)
  const at =
    (level: Exclude<LogLevel, 'silent'>): Log[typeof level] =>
    (event, fields) => {
      if (logger.isLevelEnabled(level)) logger[level]({ ...base, ...plain(fields) }, event)
    }
  return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
}

function createLogger({ logLevel, logFormat }: Pick<NodeConfig, 'logLevel' | 'logFormat'>, isTerminal: boolean): Logger {
  const isPretty = logFormat === 'pretty' || (logFormat === 'auto' && isTerminal)
  const stderr = pino.destination({ fd: 2, sync: true })
  const destination: DestinationStream = isPretty ? { write: (line: string) => void stderr.write(prettyLine(line)) } : stderr
  return pino(
    { level: logLevel, base: null, timestamp: pino.stdTimeFunctions.isoTime, formatters: { level: (label) => ({ level: label }) } },
    destination,
  )
}

/** Replaces errors with their code and message. A stack trace would make the line unreadable. */
function plain(fields: Readonly<Record<string, unknown>> | undefined): object {
  if (fields === undefined) return {}
  return Object.fromEntries(Object.entries(fields).map(([key, value]) => [key, isError(value) ? errorText(value) : value]))
}

function errorText(error: Error): string {
  const code = 'code' in error && typeof error.code === 'string' ? `${error.code}: ` : ''
  return `${code}${error.message}`
}

/** Converts a JSON log line to human-readable text, escaping control characters. */
export function prettyLine(line: string): string {
  const { level, time, msg, ...fields } = JSON.parse(line) as { level: string; time: string; msg: string } & Record<string, unknown>
  const shown = Object.entries(fields).map(([key, value]) => `${key}=${typeof value === 'string' ? value : JSON.stringify(value)}`)
  return `${time.slice(11, 23)} ${level.padEnd(5)} ${printable([msg, ...shown].join(' '))}\n`
}
