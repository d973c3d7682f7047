/** Large JSON values are validated, searched and written without being parsed. The results must equal those for small values. */
import { expect, it } from 'vitest'
import { hasJsonSyntax, isJson } from '../../protocol/json/json-check.ts'
import { Filter } from '../../protocol/records/filter.ts'
import { recordText } from '../../broker/transport/http/record-text.ts'
import { recordJson } from '../../protocol/json/record-json.ts'

const DOCUMENT = '{"a":[1,-0.5e+3,true,null,"x\\u00e4\\n",[7],{}], "b" : {"c":"]}\\"","c\\u0064":false},"n":1,"n":20E-1}'

it('accepts exactly what JSON.parse accepts', () => {
  const texts = ['', '[[[]]]', '[[[', '0', '"', '[1,]', '{"a"}', '{,}', '[] []', '\ufeff[]']
  for (let at = 0; at < DOCUMENT.length; at++)
    for (const inserted of ['', ...'"\\,:]}0.-e\n'.split('')]) texts.push(DOCUMENT.slice(0, at) + inserted + DOCUMENT.slice(at + 1))
  expect(texts.filter((text) => hasJsonSyntax(Buffer.from(text)) !== isJson(Buffer.from(text)))).toEqual([])
})

it('filters a large value like a small one', () => {
  const matching = ['a=1', 'a=-500', 'a=true', 'a=xä*', 'a.5=7', 'a.5.0=7', 'a.length=7', 'b.c=]}"', 'b.cd=false', 'n=2', 'n=20E-1']
  const others = ['a=null', 'a=7', 'a.6=*', 'b=*', 'n=1', 'n.x=*', 'b.c.length=3', 'z=*']
  for (const value of [Buffer.from(DOCUMENT), Buffer.from(DOCUMENT.padStart(1_100_000))]) {
    const matches = (condition: string): boolean => new Filter([`value.${condition}`]).matches({ key: null, value, headers: [] })
    expect([...matching, ...others].filter(matches)).toEqual(matching)
  }
})

it('writes a large record in small pieces that form the usual JSON', () => {
  const [text, binary] = [Buffer.from('ä€😀\0"\n'.repeat(30_000)), Buffer.alloc(200_001, 0xff)]
  const headers = [['a', text] as const, ['b', binary] as const, ['a', null] as const, ['b', text] as const, ['"', null] as const]
  const json = Buffer.from(`[\r\n${Array(3000).fill(DOCUMENT).join(',\n')}]`)
  for (const [key, value] of [[text, binary] as const, [binary, text] as const, [null, null] as const, [null, json] as const]) {
    const pieces = Array.from(recordText({ offset: 1 }, { key, value, headers }))
    expect(pieces.filter((piece) => piece.length > 300_000 || /[\r\n]/.test(piece))).toEqual([])
    const embedded = value === json && { value: JSON.parse(json.toString()) as unknown }
    expect(JSON.parse(pieces.join(''))).toEqual({ offset: 1, ...recordJson({ key, value, headers }), ...embedded })
  }
})
