/** The search field of a list. The `/` shortcut focuses it. */
import { setQuery } from './route.ts'

export function Filter({ label, value }: { readonly label: string; readonly value: string }) {
  return (
    <input
      type="search"
      class="filter"
      aria-label={label}
      placeholder={`${label}  /`}
      value={value}
      spellcheck={false}
      onInput={({ currentTarget }) => setQuery({ q: currentTarget.value })}
    />
  )
}

export function matches(text: string, searchText: string): boolean {
  return text.toLowerCase().includes(searchText.toLowerCase())
}
