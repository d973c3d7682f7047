/**
 * Shortens the names of variables, which makes the package a tenth smaller. Functions, classes and their members keep their names,
 * statements their own lines, and modules the comments with their paths, so that a stack trace still leads to the source.
 */
import type { Plugin } from 'rolldown'
import { minifySync } from 'rolldown/utils'

/** Replaces the `#` of private members while the minifier runs, because it has no option to keep their names. */
const PRIVATE = '__PRIVATE__'

export const SHORT_NAMES: Plugin = {
  name: 'short-names',
  renderChunk(code, { fileName }) {
    // The minifier keeps only legal comments, which start with `//!`.
    const marked = code.replaceAll(/^\/\/(?= \S+\.js$)/gm, '//!').replaceAll(/(?<=[.\s*(])#(?=[a-z])/gi, PRIVATE)
    const result = minifySync(fileName, marked, {
      compress: false,
      mangle: { toplevel: true, keepNames: true },
      codegen: { removeWhitespace: false, legalComments: 'inline' },
    })
    if (result.errors.length > 0) throw new Error(`cannot minify ${fileName}: ${result.errors[0]?.message}`)
    return result.code.replaceAll(/^\/\/!/gm, '//').replaceAll(PRIVATE, '#')
  },
}
