// Builds elements. Every string becomes text. The only markup is the worker's timeline, in which users' text is escaped.

/** @typedef {Node | string | false | null | undefined} Child A missing child is left out. */
/** @typedef {(Child | Child[])[]} Children */

/**
 * @template {HTMLElement} T
 * @param {string} id
 * @param {new () => T} type
 * @returns {T}
 */
export function element(id, type) {
  const found = document.getElementById(id);
  if (!(found instanceof type)) throw new Error(`the page has no ${type.name} #${id}`);
  return found;
}

export const $ = (/** @type {string} */ id) => element(id, HTMLElement);
export const input = (/** @type {string} */ id) => element(id, HTMLInputElement);
export const button = (/** @type {string} */ id) => element(id, HTMLButtonElement);
export const dialog = (/** @type {string} */ id) => element(id, HTMLDialogElement);

const present = (/** @type {Children} */ children) =>
  /** @type {(Node | string)[]} */ (children.flat().filter(Boolean));

/**
 * @param {string} tag
 * @param {Record<string, string | boolean | undefined>} [attributes] Those that are false or undefined are left out.
 * @param {Children} children
 * @returns {HTMLElement}
 */
export function el(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) made.setAttribute(name, value === true ? '' : value);
  }
  made.append(...present(children));
  return made;
}

/** Keeps names such as `esdb-4` from breaking at their hyphen, which CSS alone cannot do. Copied text is unchanged. */
function keepNamesWhole(/** @type {Element} */ root) {
  for (const child of [...root.childNodes]) {
    if (child instanceof Element && !child.matches('svg, pre, .command')) keepNamesWhole(child);
    if (child instanceof Text && child.data.includes('-')) {
      const words = child.data.split(/(\s+)/);
      child.replaceWith(...words.map((word) => (word.includes('-') ? el('bdi', { class: 'whole' }, word) : word)));
    }
  }
}

/**
 * Sets an element's children, unless they are the same as before, so that a selection, the focus or a click survives a
 * poll. A child's listeners must therefore depend only on its markup.
 * @param {string} id
 * @param {Children} children
 * @returns {void}
 */
export function show(id, ...children) {
  const made = el('div', {}, ...children);
  keepNamesWhole(made);
  const markup = made.innerHTML;
  if (shown.get(id) === markup) return;
  shown.set(id, markup);
  $(id).replaceChildren(...made.childNodes);
}

/** @type {Map<string, string>} */
const shown = new Map();

/** Shows markup that the worker made. Unchanged parts stay, and so do the open rows and the focus. */
export function draw(/** @type {string} */ id, /** @type {string} */ markup) {
  const target = $(id);
  const made = [...new DOMParser().parseFromString(markup, 'text/html').body.children].flatMap((part) => [
    ...part.children,
  ]);
  made.forEach(keepNamesWhole);
  for (const details of made.flatMap((part) => [...part.querySelectorAll('details')])) {
    const before = document.getElementById(details.id);
    if (before instanceof HTMLDetailsElement) details.open = before.open;
  }

  const focused = target.contains(document.activeElement) && document.activeElement?.closest('details')?.id;
  const old = [...target.children];
  made.forEach((part, index) => {
    if (!old[index]) target.append(part);
    else if (!old[index].isEqualNode(part)) old[index].replaceWith(part);
  });
  for (const part of old.slice(made.length)) part.remove();
  if (focused && !target.contains(document.activeElement)) {
    document.getElementById(focused)?.querySelector('summary')?.focus({ preventScroll: true });
  }
}

/** A label in the colour that the style sheet gives to `state`. */
export const badge = (/** @type {string} */ state, label = state) =>
  el('span', { class: 'badge', 'data-state': state }, label);
