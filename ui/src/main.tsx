// The entry point.

import { render } from "preact";

import logo from "./logo.svg";
import "./styles/base.css";

render(<img src={logo} alt="Kontiki" width="32" />, document.body);
