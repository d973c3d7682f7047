/** Syntax highlighting for JSON. Tokens become text nodes, so user data is never interpreted as HTML. */
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { jsonSpans } from './json.ts'

export function JsonLine({ text }: { readonly text: string }) {
  const spans = useMemo(
    () =>
      jsonSpans(text).map((span, at) =>
        span.kind === 'plain' ? (
          span.text
        ) : (
          <span key={at} class={`json-${span.kind}`}>
            {span.text}
          </span>
        ),
      ),
    [text],
  )
  return <>{spans}</>
}

/**
 * Renders a block of whole lines of a JSON value. A large value has tens of thousands of tokens, so each block after the first is
 * highlighted only when it scrolls into view.
 */
export function JsonBlock({ text, isFirst }: { readonly text: string; readonly isFirst: boolean }) {
  const element = useRef<HTMLDivElement>(null)
  const [isHighlighted, setHighlighted] = useState(isFirst)
  useEffect(() => {
    if (isHighlighted || element.current === null) return
    const observer = new IntersectionObserver((entries) => {
      if (entries.some(({ isIntersecting }) => isIntersecting)) setHighlighted(true)
    })
    observer.observe(element.current)
    return () => observer.disconnect()
  }, [isHighlighted])
  return <div ref={element}>{isHighlighted ? <JsonLine text={text} /> : text}</div>
}
