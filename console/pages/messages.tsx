/** The messages of a topic: newest first with live updates, or from a start position, with a filter and text search. */
import { useEffect, useState } from 'preact/hooks'
import { isDenied } from '../api/failures.ts'
import { LINE_BYTES, type Message } from '../api/records.ts'
import { usePermissions } from '../api/session.ts'
import type { Topic } from '../api/topics.ts'
import { type List, PARTITIONS_MAX, useMessages } from '../api/use-messages.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count, localDateTime, partitionList, timeZone } from '../parts/format.ts'
import { MessageHeadings, MessageRow } from '../parts/message.tsx'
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
  const list = useMessages(topic, { partition, from, searchText, filter, isLive, lineBytes: recordFormat?.bytes ?? LINE_BYTES, isMatch })
  useEffect(() => {
    if (isDenied(list.error)) onDenied()
  }, [list.error])
  const { canChange } = usePermissions({ topic: name })
  const [isWriting, setWriting] = useState(false)
  return (
    <>
      <div class="bar">
        {topic.partitions.length > 1 && (
          <select aria-label="Partition" value={partition} onChange={({ currentTarget }) => setQuery({ partition: currentTarget.value })}>
            <option value="">All partitions</option>
            {topic.partitions.map(({ about }) => (
              <option key={about.partition} value={about.partition}>
                Partition {about.partition}
              </option>
            ))}
          </select>
        )}
        <From from={from} />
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
      <ListNotices list={list} />
      {partition === '' && topic.partitions.length > PARTITIONS_MAX && (
        <p class="hint">
          Showing messages from the {PARTITIONS_MAX} partitions with the most records. Select a partition to see the others.
        </p>
      )}
      {list.messages.length > 0 && (
        <MessageHeadings keyTitle={recordFormat?.keyTitle ?? 'Key'} valueTitle={recordFormat?.valueTitle ?? 'Value'} />
      )}
      <ol class="messages" aria-label="Messages" aria-busy={list.isReading}>
        {list.messages.map((message) => (
          <MessageRow
            key={`${message.partition} ${message.offset}`}
            topic={name}
            message={message}
            line={recordFormat?.lineOf(message)}
            searchText={searchText}
          />
        ))}
      </ol>
      <ListEnd list={list} searchText={searchText} isFiltered={filter.length > 0} />
      {isWriting && <WriteDialog topic={name} onClose={() => setWriting(false)} />}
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

function ListEnd({ list, searchText, isFiltered }: { readonly list: List; readonly searchText: string; readonly isFiltered: boolean }) {
  const isSearch = searchText !== '' || isFiltered
  const isEmpty = list.messages.length === 0 && list.error === undefined && list.snapshot?.unavailable.length === 0
  return (
    <p class="more" role="status">
      {list.isReading ? (
        <>Loading … {isSearch && `${count(list.scannedCount)} scanned`}</>
      ) : list.isDone ? (
        isEmpty && emptyListText(searchText, isFiltered)
      ) : (
        <button type="button" onClick={list.more}>
          {isSearch ? `Continue search (${count(list.scannedCount)} scanned)` : 'Load more'}
        </button>
      )}
    </p>
  )
}

function emptyListText(searchText: string, isFiltered: boolean): string {
  if (searchText === '') return isFiltered ? 'No message matches the filter.' : 'No messages yet.'
  return `No message ${isFiltered ? 'matches the filter and ' : ''}contains “${searchText}”.`
}

/** Selects the start position of the list. */
function From({ from }: { readonly from: string }) {
  const kind = from === '' || from === 'earliest' ? from : /^\d+$/.test(from) ? 'offset' : 'time'
  const [chosen, setChosen] = useState(kind)
  // Keeps partly typed input across the renders that new messages cause.
  const [draft, setDraft] = useState<string>()
  const commit = (value: string): void => {
    setQuery({ from: value })
    setDraft(undefined)
  }
  const choose = (next: string): void => {
    setDraft(undefined)
    setChosen(next)
    if (next === '' || next === 'earliest') setQuery({ from: next })
  }
  return (
    <>
      <select aria-label="Order" value={chosen} onChange={({ currentTarget }) => choose(currentTarget.value)}>
        <option value="">Newest first</option>
        <option value="earliest">Oldest first</option>
        <option value="offset">From an offset</option>
        <option value="time">From a time</option>
      </select>
      {chosen === 'offset' && (
        <input
          type="number"
          min="0"
          aria-label="Offset"
          placeholder="Offset"
          value={draft ?? (kind === 'offset' ? from : '')}
          onInput={({ currentTarget }) => setDraft(currentTarget.value)}
          onChange={({ currentTarget }) => commit(currentTarget.value)}
        />
      )}
      {chosen === 'time' && (
        <label class="check">
          <input
            type="datetime-local"
            step="1"
            aria-label={`Time (${timeZone()})`}
            value={draft ?? (kind === 'time' ? localDateTime(new Date(from)) : '')}
            onInput={({ currentTarget }) => setDraft(currentTarget.value)}
            // The URL holds the time in UTC, so that a link selects the same messages in every time zone.
            onChange={({ currentTarget }) => commit(new Date(currentTarget.value).toJSON() ?? '')}
          />
          {timeZone()}
        </label>
      )}
    </>
  )
}
