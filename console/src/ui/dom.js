// Builds and updates elements. A string always becomes a text node, so data cannot become markup.

/** @typedef {Node | string | false | null | undefined} Leaf */
/** @typedef {Leaf | Leaf[] | (Leaf | Leaf[])[]} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: any) => unknown)>} Attributes */

/** @param {Child[]} children */
function nodesOf(children) {
  return children
    .flat(2)
    .flatMap((child) => (child ? [typeof child === "string" ? document.createTextNode(child) : child] : []));
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Reflect.set(element, name, value);
    else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? "" : String(value));
  }
  for (const node of nodesOf(children)) element.append(node);
  return element;
}

/**
 * Creates an HTML element. A function among the attributes is an event handler, such as `onclick`.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export const h = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => SVGElement} */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** @type {(classes: string, ...children: Child[]) => HTMLElement} */
export const div = (classes, ...children) => h("div", { class: classes || undefined }, ...children);

/** @type {(classes: string, ...children: Child[]) => HTMLElement} */
export const span = (classes, ...children) => h("span", { class: classes || undefined }, ...children);

/**
 * Makes the content of `parent` equal to `children`. It reuses the present elements, so that a refresh disturbs neither
 * the focus, nor a selection, nor a click. Elements are matched by `data-id`, or else by position. Of the event handlers
 * only `onclick` is updated, so keep form fields outside.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  const focused = document.activeElement;
  reconcile(parent, nodesOf(children));
  if (focused instanceof HTMLElement && focused !== document.activeElement) {
    const heir = focused.isConnected ? focused : parent.closest("[tabindex]");
    if (heir instanceof HTMLElement) heir.focus({ preventScroll: true });
  }
}

/** @param {Node} node */
const identity = (node) => `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-id") : ""}`;

/** @type {(parent: Element, wanted: Node[]) => void} */
function reconcile(parent, wanted) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) unused.set(identity(node), [...(unused.get(identity(node)) ?? []), node]);
  const nodes = wanted.map((node) => {
    const present = unused.get(identity(node))?.shift();
    return present ? update(present, node) : node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  nodes.forEach((node, index) => {
    if (parent.childNodes[index] !== node) parent.insertBefore(node, parent.childNodes[index] ?? null);
  });
}

/** @type {(present: Node, wanted: Node) => Node} */
function update(present, wanted) {
  if (present instanceof Element && wanted instanceof Element) {
    for (const name of present.getAttributeNames()) if (!wanted.hasAttribute(name)) present.removeAttribute(name);
    for (const { name, value } of wanted.attributes) {
      if (present.getAttribute(name) !== value) present.setAttribute(name, value);
    }
    if (present instanceof HTMLElement && wanted instanceof HTMLElement) present.onclick = wanted.onclick;
    // Once the user has chosen an option, attributes no longer decide what a list shows.
    const value = wanted instanceof HTMLSelectElement ? wanted.value : undefined;
    reconcile(present, [...wanted.childNodes]);
    if (present instanceof HTMLSelectElement && value !== undefined) present.value = value;
  } else if (present.nodeValue !== wanted.nodeValue) {
    present.nodeValue = wanted.nodeValue;
  }
  return present;
}
