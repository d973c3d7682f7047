/** One message: a row that expands to show its metadata, headers and value. */
import { useMemo, useState } from 'preact/hooks'
import { type Content, idOf, isDecoded, type Message, type Place, readMessage, valueOf } from '../api/records.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { type ValueFormat, piecesOf, shortOf, SHOWN_MAX, sizeOf, textOf } from './content.ts'
import { Copy } from './copy.tsx'
import { SchemaHint } from './decoded.tsx'
import { bytes, count, time } from './format.ts'
import { JsonBlock, JsonLine } from './highlight.tsx'
import { isJson } from './json.ts'
import { Loading, Problem } from './notices.tsx'
import { hrefOf } from './route.ts'

/** The longest argument of a copied command, in characters. Linux allows 128 KiB. */
const ARGUMENT_MAX = 32_000

interface MessageProps {
  readonly topic: string
  readonly message: Message
  /** A one-line summary to show instead of the value, as for an audit event. Undefined shows the value. */
  readonly line: string | undefined
  /** The search text, which is highlighted in the row. */
  readonly searchText: string
  readonly isOpen: boolean
  readonly onToggle: () => void
}

/** A link that opens a message, and lists those that follow it in its partition. */
export function messageHref(topic: string, place: Place): string {
  return hrefOf(['topics', topic], { partition: place.partition, from: place.offset, message: idOf(place) })
}

export function MessageHeadings({ keyTitle, valueTitle }: { readonly keyTitle: string; readonly valueTitle: string }) {
  return (
    <div class="message-headings">
      <span>Time</span>
      <span>Partition:offset</span>
      <span>{keyTitle}</span>
      <span>{valueTitle}</span>
    </div>
  )
}

export function MessageRow({ topic, message, line, searchText, isOpen, onToggle }: MessageProps) {
  const { partition, offset, timestampMs, key, value } = message
  const preview = useMemo(() => previewOf(message, line, searchText), [message, line, searchText])
  return (
    <li class={isOpen ? 'open' : undefined}>
      <button type="button" class="line" aria-expanded={isOpen} onClick={onToggle}>
        <span class="when" title={new Date(timestampMs).toISOString()}>
          {time(timestampMs)}
        </span>
        <span class="where" title={`partition ${partition}, offset ${offset}`}>
          {partition}:{offset}
        </span>
        <span class={key.kind === 'none' ? 'key faint' : 'key'}>{marked(shortOf(key), searchText)}</span>
        <span class={value.kind === 'none' ? 'value faint' : 'value'}>{preview}</span>
      </button>
      {isOpen && <Details topic={topic} message={message} />}
    </li>
  )
}

/**
 * Renders the value of a message for its row. JSON gets syntax highlighting, except during a search, which marks the matching text instead.
 */
function previewOf({ value, valueBytes }: Message, line: string | undefined, searchText: string) {
  const text = line ?? shortOf(value)
  const isHighlighted = line === undefined && searchText === '' && value.kind === 'text' && isJson(value.text, sizeOf(value) < valueBytes)
  return isHighlighted ? <JsonLine text={text} /> : marked(text, searchText)
}

function marked(text: string, searchText: string) {
  const at = searchText === '' ? -1 : text.toLowerCase().indexOf(searchText.toLowerCase())
  if (at < 0) return text
  return (
    <>
      {text.slice(0, at)}
      <mark>{text.slice(at, at + searchText.length)}</mark>
      {text.slice(at + searchText.length)}
    </>
  )
}

interface DetailsProps {
  readonly topic: string
  readonly message: Message
}

interface ValueProps extends DetailsProps {
  readonly isRaw: boolean
}

export function Details({ topic, message }: DetailsProps) {
  const { partition, offset, timestampMs, key, headers } = message
  const [isRaw, setRaw] = useState(false)
  return (
    <div class="details">
      <dl class="facts">
        <dt>Partition</dt>
        <dd>{partition}</dd>
        <dt>Offset</dt>
        <dd>
          <a href={messageHref(topic, message)} title="Link to this message">
            {count(offset)}
          </a>
        </dd>
        <dt>Timestamp</dt>
        <dd>
          {time(timestampMs)} <span class="faint">({new Date(timestampMs).toISOString()})</span>
        </dd>
        <dt>Key</dt>
        <dd>
          <code>{textOf(key, key.kind === 'binary' ? 'Hex' : 'Text') || '–'}</code>
          <SchemaHint content={key} />
        </dd>
        {headers.map(([name, content], at) => (
          <>
            <dt key={at}>{name}</dt>
            <dd>
              <HeaderValue content={content} />
            </dd>
          </>
        ))}
      </dl>
      {isDecoded(message.value) && (
        <p>
          <label class="check">
            <input type="checkbox" checked={isRaw} onChange={() => setRaw(!isRaw)} /> Show the stored bytes of the value
          </label>
        </p>
      )}
      <WholeValue key={String(isRaw)} topic={topic} message={message} isRaw={isRaw} />
    </div>
  )
}

function HeaderValue({ content }: { readonly content: Content }) {
  const isBinary = content.kind === 'binary' || content.text.startsWith('\0')
  const text = content.kind === 'none' ? 'null' : textOf(content, isBinary ? 'Hex' : 'Text')
  return (
    <>
      <code>{text.slice(0, SHOWN_MAX)}</code>
      {text.length > SHOWN_MAX && <span class="faint"> (truncated from {bytes(sizeOf(content))})</span>}
    </>
  )
}

/**
 * Shows the value of an expanded message. If the list has only a truncated value, it first fetches up to `SHOWN_MAX` bytes of the value.
 */
function WholeValue({ topic, message, isRaw }: ValueProps) {
  const { partition, offset, value, valueBytes } = message
  const isWhole = !isRaw && sizeOf(value) >= valueBytes
  const load = async (signal: AbortSignal): Promise<Message | null> =>
    isWhole ? message : ((await readMessage(topic, { partition, offset, valueBytes: SHOWN_MAX, isRaw }, signal)) ?? null)
  const { value: whole, error } = useLoaded(load, [topic, partition, offset], 0)
  if (whole === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  if (whole === null) return <p class="notice">This message has been deleted.</p>
  if (whole.value.kind === 'none') return <p class="faint">This message is a tombstone: its value is null.</p>
  return <Value topic={topic} message={whole} isRaw={isRaw} />
}

function Value({ topic, message, isRaw }: ValueProps) {
  const { partition, offset, value, valueBytes } = message
  const command = isRaw ? undefined : commandOf(topic, message)
  const isWhole = valueBytes <= SHOWN_MAX
  const hasJson = useMemo(() => isJson(textOf(value, 'Text'), !isWhole), [value])
  const [format, setFormat] = useState<ValueFormat>(isRaw || value.kind === 'binary' ? 'Hex' : hasJson ? 'JSON' : 'Text')
  const [error, setError] = useState<Error>()
  const text = useMemo(() => textOf(value, format, !isWhole), [value, format])
  const save = async (): Promise<void> => {
    const link = document.createElement('a')
    link.href = URL.createObjectURL(await valueOf(topic, message))
    link.download = `${topic}-${partition}-${offset}`
    link.click()
    URL.revokeObjectURL(link.href)
  }
  return (
    <>
      <div class="bar">
        <select aria-label="Show as" value={format} onChange={({ currentTarget }) => setFormat(currentTarget.value as ValueFormat)}>
          <option disabled={!hasJson}>JSON</option>
          <option>Text</option>
          <option disabled={isDecoded(value)}>Hex</option>
        </select>
        {(isWhole || (value.kind === 'text' && !isDecoded(value))) && (
          <Copy text={isWhole ? value.text : async () => (await valueOf(topic, message)).text()} title="Copy value" />
        )}
        {command !== undefined && <Copy text={command} title="Copy as command" />}
        <button type="button" class="small" onClick={() => void save().catch(setError)}>
          Save
        </button>
        <span class="faint">
          {bytes(valueBytes)}
          {isDecoded(value) && ' as JSON'}
        </span>
        <SchemaHint content={value} />
      </div>
      <Problem error={error} />
      <pre tabIndex={0} aria-label="Value">
        {piecesOf(text.slice(0, SHOWN_MAX)).map((piece, at) =>
          format === 'JSON' ? <JsonBlock key={at} text={piece} isFirst={at === 0} /> : <div key={at}>{piece}</div>,
        )}
      </pre>
      {(!isWhole || text.length > SHOWN_MAX) && (
        <p class="hint">
          The value is truncated.{' '}
          {isDecoded(value) ? (
            <>
              <code>tidemark consume --decode</code> prints
            </>
          ) : (
            'Save it to see'
          )}{' '}
          all of it.
        </p>
      )}
    </>
  )
}

/**
 * A shell command that produces the message again. Undefined for an internal topic, and for a message that the options of the command
 * cannot express.
 */
function commandOf(topic: string, { key, value, headers }: Message): string | undefined {
  const isArgument = ({ kind, text, schema }: Content): boolean =>
    kind === 'text' && schema === undefined && text.length <= ARGUMENT_MAX && !text.includes('\0')
  if (
    topic.startsWith('__') ||
    !isArgument(value) ||
    !/^[^\n\r]{1,4000}$/.test(value.text) ||
    (key.kind !== 'none' && !isArgument(key)) ||
    headers.some(([name, content]) => !/^[^=]+$/.test(name) || !isArgument(content)) ||
    new Map(headers).size < headers.length
  )
    return undefined
  const quoted = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`
  return [
    `printf '%s' ${quoted(value.text)} | tidemark produce ${quoted(topic)}`,
    ...(key.kind === 'none' ? [] : [`--key ${quoted(key.text)}`]),
    ...headers.map(([name, { text }]) => `--header ${quoted(`${name}=${text}`)}`),
  ].join(' ')
}
