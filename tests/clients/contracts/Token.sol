// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.27;

import {ERC20} from "@openzeppelin/contracts/token/ERC20/ERC20.sol";

/// An OpenZeppelin ERC-20 token. The deployer receives the whole supply.
contract Token is ERC20 {
    constructor(uint256 supply) ERC20("Pebble", "PBL") {
        _mint(msg.sender, supply);
    }
}
