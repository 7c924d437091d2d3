import type { Plugin } from 'vitest/config'

/**
 * Vitest turns every export into a getter, which is slower to read than a value. This code runs at the end of each
 * module and replaces the getters with their values. `__vite_ssr_exports__` is Vite's name for the module's exports.
 * The second statement makes the object a prototype, so that V8 stores it in its fast form.
 */
const REPLACE_GETTERS = `
for (const [name, value] of Object.entries(__vite_ssr_exports__)) {
  Object.defineProperty(__vite_ssr_exports__, name, { value, writable: true })
}
for (const name in Object.create(__vite_ssr_exports__)) break
`

/**
 * Makes calls between the broker's modules cheaper in tests, which speeds up the simulations. It requires that no
 * exported variable is reassigned, so a module with `export let` is left unchanged.
 */
export const plainExports: Plugin = {
  name: 'plain-exports',
  enforce: 'post',
  transform(code, id) {
    if (!/\/(src|test)\/.*\.ts$/.test(id) || id.includes('/node_modules/') || /\bexport (let|var)\b/.test(code))
      return null
    return { code: `${code}\n;${REPLACE_GETTERS}`, map: null }
  },
}
