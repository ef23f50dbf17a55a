// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.27;

import {BallotBox} from "../contracts/BallotBox.sol";

interface Vm {
    function allowCheatcodes(address account) external;
    function etch(address account, bytes calldata code) external;
    function rpc(string calldata method, string calldata params) external returns (bytes memory);
    function startBroadcast() external;
    function toString(address value) external pure returns (string memory);
    function toString(bytes calldata value) external pure returns (string memory);
}

/// Stands in for a native contract in Foundry's EVM: it passes each call on to the node.
contract StandIn {
    Vm constant vm = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));

    fallback(bytes calldata data) external returns (bytes memory) {
        string memory call = string.concat('{"to":"', vm.toString(address(this)), '","data":"', vm.toString(data), '"}');
        return vm.rpc("eth_call", string.concat("[", call, ',"latest"]'));
    }
}

/// A script whose contract reads a tally. docs/guides/contracts.md shows the stand-in and its use.
contract Tally {
    Vm constant vm = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));
    address constant ELECTIONS = 0x70736570686F7300000000000000000000000001;

    function run(bool withStandIn) external returns (uint256 total, uint256 elections) {
        if (withStandIn) {
            vm.etch(address(ELECTIONS), type(StandIn).runtimeCode);
            vm.allowCheatcodes(address(ELECTIONS));
        }
        vm.startBroadcast();
        total = new BallotBox(3).totalOf(1);
        new Reader();
        (, bytes memory count) = ELECTIONS.staticcall(abi.encodeWithSignature("electionCount()"));
        elections = abi.decode(count, (uint256));
    }
}

/// Reads a tally in a transaction, so that it can be deployed only if that works on the node, too.
contract Reader {
    constructor() {
        require(new BallotBox(1).totalOf(1) > 0);
    }
}
