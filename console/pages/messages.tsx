/** The messages of a topic: newest first with live updates, or from a start position, with a filter and text search. */
import { useEffect, useState } from 'preact/hooks'
import { isDenied } from '../api/failures.ts'
import { idOf, LINE_BYTES, type Message, type Written } from '../api/records.ts'
import { PARTITIONS_MAX } from '../api/scan.ts'
import { usePermissions } from '../api/session.ts'
import type { Topic } from '../api/topics.ts'
import { hasPartition, type List, type MessageQuery, startKindOf, useMessages } from '../api/use-messages.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count, partitionList, plural, timeInSeconds } from '../parts/format.ts'
import { LinkedMessage } from '../parts/linked-message.tsx'
import { ListStart } from '../parts/list-start.tsx'
import { MessageHeadings, messageHref, MessageRow } from '../parts/message.tsx'
import { Problem } from '../parts/notices.tsx'
import { RecordFilter } from '../parts/record-filter.tsx'
import { type Route, setQuery } from '../parts/route.ts'
import { contains } from '../parts/content.ts'
import { WriteDialog } from './write-dialog.tsx'

/** Displays the records of a topic with a known format, such as the audit log, as one-line summaries. */
export interface RecordFormat {
  readonly lineOf: (message: Message) => string
  /** Number of value bytes that `lineOf` needs. */
  readonly bytes: number
  /** Column headings. */
  readonly keyTitle: string
  readonly valueTitle: string
}

interface MessagesProps {
  readonly topic: Topic
  readonly route: Route
  readonly recordFormat?: RecordFormat
  /**
   * Called when access to the messages is denied. The caller should reload, because the user may also have lost the permission for the rest
   * of the page.
   */
  readonly onDenied: () => void
}

export function Messages({ topic, route: { query }, recordFormat, onDenied }: MessagesProps) {
  const { name } = topic.about
  const [partition, from, searchText] = [query.get('partition') ?? '', query.get('from') ?? '', query.get('q') ?? '']
  const filter = query.getAll('filter')
  const isLive = from === '' && searchText === '' && query.get('live') !== 'off'
  const isMatch = (message: Message): boolean =>
    searchText === '' || contains(message, searchText) || (recordFormat !== undefined && matches(recordFormat.lineOf(message), searchText))
  const selection = { partition, from, searchText, filter, isLive, lineBytes: recordFormat?.bytes ?? LINE_BYTES, isMatch }
  const list = useMessages(topic, selection)
  useEffect(() => {
    if (isDenied(list.error)) onDenied()
  }, [list.error])
  const { canChange } = usePermissions({ topic: name })
  const [isWriting, setWriting] = useState(false)
  const [written, setWritten] = useState<Written>()
  return (
    <>
      <div class="bar">
        <PartitionChoice topic={topic} partition={partition} />
        <ListStart from={from} />
        <Filter label="Search messages" value={searchText} />
        {from === '' && searchText === '' && (
          <label class="check">
            <input
              type="checkbox"
              checked={isLive}
              onChange={({ currentTarget }) => setQuery({ live: currentTarget.checked ? '' : 'off' })}
            />
            Live
          </label>
        )}
        {!topic.about.internal && !topic.about.mirror && canChange('write', 'topic') && (
          <button type="button" class="primary" onClick={() => setWriting(true)}>
            Write message …
          </button>
        )}
      </div>
      <RecordFilter conditions={filter} undecodableCount={list.undecodableCount} />
      {written !== undefined && <WrittenNotice topic={name} written={written} />}
      <ListNotices list={list} />
      <Coverage topic={topic} list={list} query={selection} />
      <Rows topic={name} list={list} linked={query.get('message') ?? ''} searchText={searchText} recordFormat={recordFormat} />
      <ListEnd topic={topic} list={list} query={selection} />
      {isWriting && <WriteDialog topic={name} onWritten={setWritten} onClose={() => setWriting(false)} />}
    </>
  )
}

function WrittenNotice({ topic, written }: { readonly topic: string; readonly written: Written }) {
  return (
    <p class="notice" role="status">
      {'deliverAt' in written ? (
        `The message is delayed until ${timeInSeconds(written.deliverAt)}`
      ) : (
        <>
          Written to{' '}
          <a href={messageHref(topic, written)}>
            partition {written.partition} at offset {written.offset}
          </a>
        </>
      )}
      .
    </p>
  )
}

function PartitionChoice({ topic, partition }: { readonly topic: Topic; readonly partition: string }) {
  const isKnown = hasPartition(topic, partition)
  if (isKnown && topic.partitions.length <= 1) return null
  return (
    <select aria-label="Partition" value={partition} onChange={({ currentTarget }) => setQuery({ partition: currentTarget.value })}>
      <option value="">All partitions</option>
      {!isKnown && <option value={partition}>Unknown partition</option>}
      {topic.partitions.map(({ about }) => (
        <option key={about.partition} value={about.partition}>
          Partition {about.partition}
        </option>
      ))}
    </select>
  )
}

interface RowsProps {
  readonly topic: string
  readonly list: List
  /** The id of the message in the URL, which is the one that was opened last. */
  readonly linked: string
  readonly searchText: string
  readonly recordFormat: RecordFormat | undefined
}

function Rows({ topic, list, linked, searchText, recordFormat }: RowsProps) {
  const [opened, setOpened] = useState<readonly string[]>([])
  const toggle = (id: string): void => {
    const next = opened.includes(id) ? opened.filter((one) => one !== id) : [...opened, id]
    setOpened(next)
    setQuery({ message: next.at(-1) })
  }
  return (
    <>
      {linked !== '' && !opened.includes(linked) && <LinkedMessage topic={topic} id={linked} />}
      {list.messages.length > 0 && (
        <MessageHeadings keyTitle={recordFormat?.keyTitle ?? 'Key'} valueTitle={recordFormat?.valueTitle ?? 'Value'} />
      )}
      <ol class="messages" aria-label="Messages" aria-busy={list.isReading}>
        {list.messages.map((message) => (
          <MessageRow
            key={idOf(message)}
            topic={topic}
            message={message}
            line={recordFormat?.lineOf(message)}
            searchText={searchText}
            isOpen={opened.includes(idOf(message))}
            onToggle={() => toggle(idOf(message))}
          />
        ))}
      </ol>
    </>
  )
}

/** Shows the errors and notices that explain why the message list may be incomplete. */
function ListNotices({ list: { error, retriedRead, retriedLive, snapshot, skips } }: { readonly list: List }) {
  const retried = retriedRead ?? retriedLive
  const unavailable = snapshot?.unavailable ?? []
  const missing = unavailable.length === 0 ? [] : [`The messages of ${partitionList(unavailable)} are missing until a leader responds.`]
  return (
    <>
      <Problem error={error ?? retried}>{error === undefined && 'Retrying …'}</Problem>
      {[...missing, ...skips].map((text) => (
        <p key={text} class="notice" role="status">
          {text}
        </p>
      ))}
    </>
  )
}

interface ListProps {
  readonly topic: Topic
  readonly list: List
  readonly query: MessageQuery
}

/** Explains how the list covers a topic that has more partitions than are read together. */
function Coverage({ topic, list: { snapshot }, query }: ListProps) {
  if (snapshot === undefined || query.partition !== '' || topic.partitions.length <= PARTITIONS_MAX) return null
  const { omittedCount, ranges } = snapshot
  return (
    <p class="hint">
      {omittedCount > 0 &&
        `The list omits the ${plural(omittedCount, 'partition')} with the fewest records. Select one, or search them all. `}
      {ranges.length > PARTITIONS_MAX && `The search reads all partitions, and orders the results of ${PARTITIONS_MAX} at a time. `}
      {query.isLive && `The live view follows the ${PARTITIONS_MAX} partitions with the most records.`}
    </p>
  )
}

function ListEnd({ topic, list, query }: ListProps) {
  const { scan, isReading } = list
  const isSearch = query.searchText !== '' || query.filter.length > 0
  const progress = isSearch && scan !== undefined ? `${count(scan.scannedCount)} of ${count(scan.totalCount)} scanned` : undefined
  const isEmpty = list.messages.length === 0 && list.error === undefined && list.snapshot?.unavailable.length === 0
  return (
    <p class="more" role="status">
      {isReading && (progress === undefined ? 'Loading …' : `Searching … ${progress} `)}
      {isReading && progress !== undefined && (
        <button type="button" onClick={list.stop}>
          Stop
        </button>
      )}
      {!isReading && !list.isDone && (
        <button type="button" onClick={list.more}>
          {progress === undefined ? 'Load more' : `Continue search (${progress})`}
        </button>
      )}
      {!isReading && list.isDone && isEmpty && emptyListText(topic, query)}
    </p>
  )
}

function emptyListText(topic: Topic, { partition, from, searchText, filter }: MessageQuery): string {
  const kind = startKindOf(from)
  if (!hasPartition(topic, partition)) return `This topic has no partition “${partition}”.`
  if (kind === undefined) return `“${from}” is neither an offset nor a time.`
  const start = kind === 'offset' ? `offset ${from}` : kind === 'time' ? timeInSeconds(Date.parse(from)) : undefined
  const scope = `${partition === '' ? '' : ` in partition ${partition}`}${start === undefined ? '' : ` at or after ${start}`}`
  const conditions = [filter.length > 0 && 'matches the filter', searchText !== '' && `contains “${searchText}”`].filter(Boolean)
  if (conditions.length > 0) return `No message${scope} ${conditions.join(' and ')}.`
  return `No messages${scope || ' yet'}.`
}
