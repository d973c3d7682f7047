/** Selects the order and the start position of a message list, which the URL holds as `from`. */
import { useLayoutEffect, useState } from 'preact/hooks'
import { startKindOf } from '../api/use-messages.ts'
import { Input } from './field.tsx'
import { localDateTime, timeZone } from './format.ts'
import { setQuery } from './route.ts'

/** An incomplete offset or time leaves the list as it is. */
export function ListStart({ from }: { readonly from: string }) {
  const kind = startKindOf(from)
  // Differs from `kind` until the user has entered the offset or the time.
  const [chosen, setChosen] = useState<string>(kind ?? 'time')
  useLayoutEffect(() => setChosen(kind ?? 'time'), [from])
  const choose = (next: string): void => {
    setChosen(next)
    if (next === '' || next === 'earliest') setQuery({ from: next })
  }
  const setOffset = (typed: string): void => {
    if (startKindOf(typed) === 'offset') setQuery({ from: typed })
  }
  const setTime = (typed: string): void => {
    // The URL holds the time in UTC, so that a link selects the same messages in every time zone.
    if (startKindOf(typed) === 'time') setQuery({ from: new Date(typed).toISOString() })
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
        <Input type="number" min={0} aria-label="Offset" placeholder="Offset" value={kind === 'offset' ? from : ''} onValue={setOffset} />
      )}
      {chosen === 'time' && (
        <label class="check">
          <Input
            type="datetime-local"
            step={1}
            aria-label={`Time (${timeZone()})`}
            value={kind === 'time' ? localDateTime(new Date(from)) : ''}
            onValue={setTime}
          />
          {timeZone()}
        </label>
      )}
    </>
  )
}
