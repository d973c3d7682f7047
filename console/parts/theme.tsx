/** The light/dark theme selector. It follows the system setting by default. */
import { useEffect, useState } from 'preact/hooks'

const CHOICE = 'tidemark-theme'

export function Theme() {
  const [theme, setTheme] = useState(localStorage.getItem(CHOICE) ?? '')
  useEffect(() => {
    document.documentElement.dataset['theme'] = theme
    localStorage.setItem(CHOICE, theme)
  }, [theme])
  return (
    <select class="plain" aria-label="Theme" value={theme} onChange={({ currentTarget }) => setTheme(currentTarget.value)}>
      <option value="">System theme</option>
      <option value="light">Light theme</option>
      <option value="dark">Dark theme</option>
    </select>
  )
}
