// Making and updating the page. Whatever comes from the cluster is put in as text.

const svgTags = new Set(['svg', 'path', 'circle', 'rect', 'line'])
const handlers = ['onclick', 'onsubmit', 'oninput', 'onchange']

// h makes an element. Children are texts, elements, or lists of these; null and
// false are left out.
export function h(tag, props, ...children) {
  const element = svgTags.has(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag)
  for (const [name, value] of Object.entries(props ?? {})) {
    if (value === undefined || value === null || value === false) continue
    if (handlers.includes(name)) element[name] = value
    else if (name === 'style') for (const [property, text] of Object.entries(value)) element.style.setProperty(property, text)
    else element.setAttribute(name, value === true ? '' : value)
  }
  append(element, children)
  return element
}

function append(element, children) {
  for (const child of children) {
    if (Array.isArray(child)) append(element, child)
    else if (child instanceof Node) element.append(child)
    else if (child !== undefined && child !== null && child !== false) element.append(String(child))
  }
}

// update makes the children of an element those that are given. It changes no more
// than differs, so that focus, selection and what is open stay as they are.
export function update(element, ...children) {
  const fresh = document.createDocumentFragment()
  append(fresh, children)
  updateChildren(element, fresh)
}

// Elements with the same key stand for the same thing, wherever they are in the
// list.
const keyOf = (node) => node.nodeType === Node.ELEMENT_NODE ? node.getAttribute('data-key') : null

function updateChildren(old, fresh) {
  const keyed = new Map()
  for (const child of old.childNodes) if (keyOf(child)) keyed.set(keyOf(child), child)
  let place = old.firstChild
  for (const child of [...fresh.childNodes]) {
    const key = keyOf(child)
    let match = key ? keyed.get(key) : place
    // An element with a key is not turned into one without.
    while (!key && match && keyOf(match)) match = match.nextSibling
    if (match && match.nodeName === child.nodeName) {
      if (match === place) place = place.nextSibling
      else old.insertBefore(match, place)
      updateNode(match, child)
    } else {
      old.insertBefore(child, place)
    }
    keyed.delete(key)
  }
  while (place) {
    const next = place.nextSibling
    place.remove()
    place = next
  }
}

function updateNode(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data
    return
  }
  for (const { name } of [...old.attributes]) {
    if (name !== 'style' && name !== 'open' && !fresh.hasAttribute(name)) old.removeAttribute(name)
  }
  for (const { name, value } of fresh.attributes) {
    if (name !== 'style' && name !== 'open' && old.getAttribute(name) !== value) old.setAttribute(name, value)
  }
  if (old.style.cssText !== fresh.style.cssText) old.style.cssText = fresh.style.cssText
  for (const name of handlers) old[name] = fresh[name]
  updateChildren(old, fresh)
  // What somebody is typing is not taken away.
  if (['SELECT', 'INPUT'].includes(old.nodeName) && old !== document.activeElement && old.value !== fresh.value) old.value = fresh.value
}

// fact is a row of a list of names and values, or nothing without a value.
export const fact = (name, value) => value !== undefined && value !== '' && h('div', {}, h('dt', {}, name), h('dd', {}, value))
